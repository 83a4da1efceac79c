package Trinas::Directory;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Wraps Proxmox's directory storage, so that its methods access no file while the volume is unavailable
# through this node. They would hang in the kernel until there is a primary, and hold Proxmox's lock
# meanwhile. A subclass gets this check by calling SUPER.

use strict;
use warnings;

use PVE::Storage::Plugin; # DirPlugin comes with PVE::Storage, which must be loaded first

use Trinas::Volume;

use base qw(PVE::Storage::Plugin);

# Proxmox's methods that access files, grouped by whether their first argument is the storage's ID or its
# configuration.
our @ID_FIRST = qw(alloc_image create_base free_image list_volumes);
our @CONFIGURATION_FIRST = qw(
    clone_image get_import_metadata get_volume_attribute get_volume_notes prune_backups qemu_blockdev_options
    rename_snapshot rename_volume update_volume_attribute update_volume_notes volume_export volume_import
    volume_resize volume_rollback_is_possible volume_size_info volume_snapshot volume_snapshot_delete
    volume_snapshot_info volume_snapshot_rollback
);

our $asked; # true during a method that has done the check, so that nested calls skip it

for my $method (@ID_FIRST, @CONFIGURATION_FIRST) {
    my $place = (grep { $_ eq $method } @ID_FIRST) ? 2 : 1;
    my $guarded = sub {
        my (@args) = @_;
        my $inherited = PVE::Storage::DirPlugin->can($method) or die "this version of Proxmox VE has no $method\n";
        Trinas::Volume::serving($args[$place], $Trinas::Volume::LIMIT->{primary}) if !$asked;
        local $asked = 1;
        return $inherited->(@args);
    };
    no strict 'refs'; ## no critic (ProhibitNoStrict)
    *$method = $guarded;
}

# This method accesses no file.
sub volume_qemu_snapshot_method {
    my ($class, @args) = @_;
    return PVE::Storage::DirPlugin::volume_qemu_snapshot_method($class, @args);
}

1;
