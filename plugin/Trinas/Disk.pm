package Trinas::Disk;

# SPDX-License-Identifier: MIT OR Apache-2.0

# A virtual machine's raw disk without the kernel's NFS client: QEMU asks this node's agent itself, by NBD. Only what
# QEMU reads and writes goes that way. Everything else has the same bytes through the mount.

use strict;
use warnings;

use JSON;

use Trinas::Agent;
use Trinas::Volume;

my $LIMIT = $Trinas::Volume::LIMIT;
my $LEVEL = 5; # of the agent's API, which has disks since then

# Seconds of QEMU's (BlockdevOptionsNbd in its qapi/block-core.json; the younger one is there since 7.0).
my $RECONNECT = 4294967295; # for ever is not among them: the most. Then the guest would see errors.
my $OPEN = 15; # always set: the agent lets QEMU wait while there is no primary, and Proxmox gives a start up after 30

# blockdev gives the options of QEMU's block device for a guest's disk; nothing when it is a file for QEMU.
# $options as for qemu_blockdev_options, $path: the image's in the volume.
#
# A disk may be a file where a guest comes from and NBD where it migrates to, or the other way round: how QEMU reaches
# a disk is no part of what it sends.
sub blockdev {
    my ($scfg, $storeid, $volname, $path, $options) = @_;

    return if ($scfg->{'trinas-disks'} // 'file') ne 'nbd';
    # Firmware changes its variables in tiny steps, which only the kernel's cache makes bearable. Proxmox writes
    # a cloud-init disk anew while the guest has it.
    return if $options->{hints}->{'efi-disk'} || $volname =~ m!/vm-\d+-cloudinit\.!;

    my ($socket, $export, $inactive) = eval { where_is($scfg, $path) };
    if (my $err = $@) {
        warn "volume '$storeid:$volname' is used through the mount until the guest's next start: $err";
        return;
    }
    # A live import opens its source for writing without activating it. NBD would refuse that; the mount refuses only writes.
    return if $inactive;
    return {
        driver => 'nbd',
        server => { type => 'unix', path => "$socket" },
        export => "$export",
        'reconnect-delay' => int($RECONNECT),
        'open-timeout' => int($OPEN),
    };
}

# where_is gives the agent's socket for disks, the name that an image has there, and whether it is inactive on this node.
sub where_is {
    my ($scfg, $path) = @_;

    my $disk = Trinas::Agent::need($scfg, 'GET', 'disk', query => { path => $path }, level => $LEVEL, limit => $LIMIT->{disk});
    my ($socket) = ($disk->{socket} // '') =~ m!\A(/[^\x00-\x1f]{1,106})\z!;
    my ($export) = ($disk->{export} // '') =~ m!\A([^\x00-\x1f]{1,4096})\z!;
    die "the agent does not say where the disk is\n" if !defined($socket) || !defined($export);
    return ($socket, $export, Trinas::Agent::is_true($disk->{inactive}));
}

# nodes_of gives the names of the block nodes by which a guest that runs here reaches an image over NBD, as a
# reference. There are none when it has it as a file. undef: nobody can tell.
sub nodes_of {
    my ($scfg, $vmid, $path) = @_;

    # Who says that a guest runs has loaded it. The storage layer comes without.
    my $ask = PVE::QemuServer::Monitor->can('mon_cmd') or return;
    my $nodes = eval {
        my (undef, $export) = where_is($scfg, $path);
        my $all = $ask->($vmid, 'query-named-block-nodes', flat => JSON::true);
        [grep { $_->{drv} eq 'nbd' && $_->{file} =~ m!\Anbd\+unix:///\Q$export\E\?socket=! } @$all];
    } or return;
    return [map { $_->{'node-name'} =~ m/\A([A-Za-z0-9._-]+)\z/ ? $1 : () } @$nodes];
}

# tell_size has QEMU learn the size that an image has now. It asks for it only when it connects, and connects anew only
# when it wants something: so the agent hangs up, and a sector is read.
#
# The guest stands still until the sector is there, as in the block_resize that follows. That is at once, since the
# image has just been changed. $nodes has the block nodes by guest.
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
