package Trinas::Aliases;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Keeps a guest's disk from being lost through a second ID. A rescan adds a listed ID as an unused disk if
# the guest has that file under another ID. Before it removes an unused disk, Proxmox compares only paths
# for a VM (qemu-server, is_volume_in_use), and only IDs for a container (pve-container).

use strict;
use warnings;

use List::Util qw(uniq);

use Trinas::Names;
use Trinas::Users;
use Trinas::Volume;

my $MOST_NAMED = 10; # guests in a message

# disks lists the volumes of a storage that are attached to the guests whose number matches, also in their
# snapshots. Each is a hash with the keys guest and volname.
sub disks {
    my ($storeid, $number) = @_;

    my @disks;
    for my $node (Trinas::Users::entries($Trinas::Users::NODES, qr/\A[^.]/)) {
        for my $file (map { Trinas::Users::entries("$node/$_", qr/\A$number\.conf\z/) } qw(qemu-server lxc)) {
            my ($guest) = $file =~ m!([0-9]+)\.conf\z!;
            push @disks, map { { guest => $guest, volname => $_ } } Trinas::Users::attached(Trinas::Users::content($file), $storeid);
        }
    }
    return @disks;
}

# check_mode dies if guests already use the ID of a new storage, with the names of the other mode. If they
# use both forms it only warns, because otherwise the storage could not be added at all.
sub check_mode {
    my ($storeid, $scfg) = @_;

    my @disks = grep { Trinas::Names::is_block_name(Trinas::Names::block_name($_->{volname})) } disks($storeid, qr/[0-9]+/);
    my @other = grep { $_->{volname} ne Trinas::Names::listed($scfg, $_->{volname}) } @disks or return;
    my @guests = sort { $a <=> $b } uniq(map { $_->{guest} } @other);
    splice(@guests, $MOST_NAMED, scalar(@guests), '...') if @guests > $MOST_NAMED;
    my $problem = "storage '$storeid' would list disks such as '$storeid:$other[0]->{volname}' by other IDs, and a rescan "
        . 'would show them as unused (guests: ' . join(', ', @guests) . ')';
    my $options = Trinas::Names::is_block_mode($scfg) ? '--trinas-mode file --trinas-formats raw' : '--trinas-mode block';
    die "$problem: add it with $options\n" if @other == @disks;
    warn "$problem: see trinas-mode in man trinas-pve\n";
    return;
}

# check_siblings dies if a new storage would list the disks of another one, and either is in block mode.
sub check_siblings {
    my ($class, $storeid, $scfg, $storages) = @_;

    my $directory = disk_directory($class, $scfg) // return;
    for my $id (grep { $_ ne $storeid && $storages->{$_}->{type} eq $class->type() } sort keys %$storages) {
        my $other = $storages->{$id};
        next if !Trinas::Names::is_block_mode($scfg) && !Trinas::Names::is_block_mode($other);
        next if (disk_directory($class, $other) // '') ne $directory;
        die "storage '$id' already has the disks of volume '$scfg->{'trinas-volume'}', and a rescan would show them as unused "
            . "disks of '$storeid': name a new volume with --trinas-volume\n";
    }
    return;
}

# disk_directory returns the volume and the directory of a storage's disks, or nothing if it holds none.
sub disk_directory {
    my ($class, $scfg) = @_;

    return if $scfg->{content} && !grep { $_ ne 'none' && Trinas::Volume::is_image($_) } keys %{ $scfg->{content} };
    return "$scfg->{'trinas-volume'}/" . Trinas::Volume::in_volume($scfg, $class->get_subdir($scfg, 'images'));
}

# refuse_second_id dies if a disk's owner has it attached, but only by the other form of its name. The
# volume must have a primary.
sub refuse_second_id {
    my ($class, $scfg, $storeid, $volname, $cannot) = @_;

    my ($path, $owner, $vtype) = $class->filesystem_path($scfg, $volname);
    return if !Trinas::Volume::is_image($vtype);
    my $file = Trinas::Names::file_name($volname);
    my @names = grep { Trinas::Names::file_name($_) eq $file } map { $_->{volname} } disks($storeid, qr/\Q$owner\E/);
    return if !@names || grep { $_ eq $volname } @names;
    return if !-e $path; # the guest is being destroyed, and the disk is gone under its first ID
    die "$cannot: guest $owner uses it as '$storeid:$names[0]': see trinas-mode in man trinas-pve\n";
}

1;
