package Trinas::Transfer;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Proxmox's export and import, followed by a check of the size. A truncated stream, or an image that was
# resized meanwhile, is an error and does not become a guest's disk.

use strict;
use warnings;

use IO::File;
use IO::Handle;

use Trinas::Agent qw(number);
use Trinas::Names;
use Trinas::Settings;
use Trinas::Snapshots;
use Trinas::Volume;

use base qw(Trinas::Snapshots);

my $LIMIT = $Trinas::Volume::LIMIT;

sub volume_export {
    my ($class, $scfg, $storeid, $fh, $volname, $format, $snapshot, @rest) = @_;

    my $size = sub { number(Trinas::Volume::file_of($class, $scfg, $volname, $LIMIT->{claim}, $snapshot)->{size_bytes}) };
    my $before = $size->();
    $class->SUPER::volume_export($scfg, $storeid, $fh, $volname, $format, $snapshot, @rest);
    flush_file($fh, $volname);
    my $after = $size->();
    die "volume '$storeid:$volname' had $before bytes when its export began and has $after now: export it again\n"
        if $before != $after;
    return;
}

our $allocated_kib; # the size that the current import has allocated

sub volume_import {
    my ($class, $scfg, $storeid, $fh, $volname, $format, @rest) = @_;

    my ($type, $of) = ($class->parse_volname($volname))[0, 6];
    Trinas::Settings::check_format($storeid, $of) if Trinas::Volume::is_image($type);
    Trinas::Names::check_new($storeid, $scfg, $volname);
    local $allocated_kib = undef;
    # Proxmox insists that alloc_image returns the very name that is imported.
    my $volid = $class->SUPER::volume_import($scfg, $storeid, $fh, Trinas::Names::listed($scfg, $volname), $format, @rest);
    my (undef, $name) = PVE::Storage::Plugin::parse_volume_id($volid);
    my ($path) = $class->filesystem_path($scfg, $name);
    eval {
        my $file = IO::File->new($path, 'r+') or die "$path: $!\n";
        flush_file($file, $name);
        my $here = -s $file;
        close($file) or die "$path: $!\n";

        my $there = Trinas::Volume::file_of($class, $scfg, $name, $LIMIT->{claim});
        die "it has $here bytes here, and " . number($there->{file_bytes}) . " in the volume\n"
            if $here != number($there->{file_bytes});
        my $kib = int((number($there->{size_bytes}) + 1023) / 1024);
        die "it was announced with $allocated_kib KiB, and $kib KiB came: import it again\n"
            if defined($allocated_kib) && $allocated_kib != $kib;
    };
    if (my $err = $@) {
        my ($vtype, $is_base, $file_format) = ($class->parse_volname($name))[0, 5, 6];
        if (Trinas::Volume::is_image($vtype)) {
            eval { $class->free_image($storeid, $scfg, $name, $is_base, $file_format) };
            warn $@ if $@;
        } else {
            unlink($path) or warn "remove '$path': $!\n";
        }
        die "import of volume '$volid': $err";
    }
    return $volid;
}

# This is the only place where Proxmox passes on the size that a stream announces.
sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $fmt, $name, $size) = @_;

    $allocated_kib = $size;
    return $class->SUPER::alloc_image($storeid, $scfg, $vmid, $fmt, $name, $size);
}

# flush_file returns once what was written is on the disks of a majority.
sub flush_file {
    my ($fh, $volname) = @_;

    $fh->flush() or die "flush '$volname': $!\n";
    return 1 if !-f $fh; # a pipe has nothing to sync
    $fh->sync() or die "flush '$volname': $!\n";
    return 1;
}

1;
