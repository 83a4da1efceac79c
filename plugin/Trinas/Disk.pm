package Trinas::Disk;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Serves a virtual machine's raw disk without the kernel's NFS client: QEMU connects to this node's agent
# over NBD. Only QEMU's reads and writes take that path. Other programs see the same data through the
# mount.

use strict;
use warnings;

use JSON;

use Trinas::Agent;
use Trinas::Volume;

my $LIMIT = $Trinas::Volume::LIMIT;
my $LEVEL = 5; # the level of the agent's API that introduced disks

# QEMU's timeouts, in seconds (BlockdevOptionsNbd in its qapi/block-core.json; open-timeout needs 7.0).
my $RECONNECT = 4294967295; # the maximum, as there is no "forever"; after it the guest would see errors
my $OPEN = 15; # the agent lets QEMU wait while there is no primary, and Proxmox abandons a start after 30 s

# blockdev returns the options of QEMU's block device for a guest's disk, or nothing if QEMU is to open it
# as a file. $options is as for qemu_blockdev_options, and its key cached asks for a write cache. $path is
# the image's path in the volume.
#
# A guest may migrate between a node that uses the file and one that uses NBD, because the migration
# stream does not say how QEMU reaches a disk.
sub blockdev {
    my ($scfg, $storeid, $volname, $path, $options) = @_;

    return if ($scfg->{'trinas-disks'} // 'file') ne 'nbd';
    # Firmware updates its variables with tiny writes, which are too slow without the kernel's cache.
    # Proxmox rewrites a cloud-init disk while the guest has it open.
    return if $options->{hints}->{'efi-disk'} || $path =~ m!/vm-\d+-cloudinit\.!;

    my ($socket, $inactive, $export, $cached_export) = eval { where_is($scfg, $path) };
    if (my $err = $@) {
        warn "volume '$storeid:$volname' is used through the mount until the guest's next start: $err";
        return;
    }
    # A live import opens its source for writing without activating it. NBD would refuse that; the mount refuses only writes.
    return if $inactive;
    if ($options->{cached}) {
        warn "volume '$storeid:$volname' has no write cache until the guest's next start: upgrade trinas on this node\n"
            if !defined($cached_export);
        $export = $cached_export // $export;
    }
    return {
        driver => 'nbd',
        server => { type => 'unix', path => "$socket" },
        export => "$export",
        'reconnect-delay' => int($RECONNECT),
        'open-timeout' => int($OPEN),
    };
}

# where_is returns the agent's NBD socket, whether the image is inactive on this node, and its export
# names: without a write cache, and with one if the agent has that. The second is for one block device.
sub where_is {
    my ($scfg, $path) = @_;

    my $disk = Trinas::Agent::need($scfg, 'GET', 'disk', query => { path => $path }, level => $LEVEL, limit => $LIMIT->{disk});
    my ($socket) = ($disk->{socket} // '') =~ m!\A(/[^\x00-\x1f]{1,106})\z!;
    my $name = qr!\A([^\x00-\x1f]{1,4096})\z!;
    my ($export) = ($disk->{export} // '') =~ $name;
    my ($cached_export) = ($disk->{device_export} // $disk->{writeback_export} // '') =~ $name;
    die "the agent does not say where the disk is\n" if !defined($socket) || !defined($export);
    return ($socket, Trinas::Agent::is_true($disk->{inactive}), $export, $cached_export);
}

# nodes_of returns an array reference with the names of the block nodes through which a local guest
# reaches an image over NBD. It is empty if the guest has the image as a file, and undef if that is
# unknown.
sub nodes_of {
    my ($scfg, $vmid, $path) = @_;

    # A caller that knows of a running guest has loaded this module. The storage layer does not load it.
    my $ask = PVE::QemuServer::Monitor->can('mon_cmd') or return;
    my $nodes = eval {
        my (undef, undef, $export) = where_is($scfg, $path);
        my $all = $ask->($vmid, 'query-named-block-nodes', flat => JSON::true);
        [grep { $_->{drv} eq 'nbd' && $_->{file} =~ m!\Anbd\+unix:///(?:writeback:(?:\w+:)?)?\Q$export\E\?socket=! } @$all];
    } or return;
    return [map { $_->{'node-name'} =~ m/\A([A-Za-z0-9._-]+)\z/ ? $1 : () } @$nodes];
}

# tell_size makes QEMU learn an image's new size. QEMU asks for the size only when it connects, and
# reconnects only for a request. So the agent closes the connection, and QEMU is told to read a sector.
#
# The guest is frozen until that read completes, as in the block_resize that follows. The read is quick,
# since the image has just been changed. $nodes maps each guest to its block nodes.
sub tell_size {
    my ($scfg, $path, $nodes) = @_;

    Trinas::Agent::need($scfg, 'POST', 'disk/reopen', body => { path => $path }, level => $LEVEL, limit => $LIMIT->{claim});
    for my $vmid (sort keys %$nodes) {
        for my $node (@{ $nodes->{$vmid} }) {
            my $said = PVE::QemuServer::Monitor::mon_cmd(
                $vmid, 'human-monitor-command', 'command-line' => qq(qemu-io $node "read -q 0 512"), timeout => $LIMIT->{primary},
            );
            die Trinas::Agent::one_line($said) . "\n" if ($said // '') =~ m/\S/;
        }
    }
    return;
}

1;
