package Trinas::OVA;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The temporary images of an OVA import. For each disk, Proxmox unpacks a file into tmp_PID_VMID, allocates an image
# of 1 MiB without a name, renames the file over it, converts that, and frees it (PVE::GuestImport). These images may be
# vmdk, and their names keep them out of the trash (replica/internal/expiry/trash.go).

use strict;
use warnings;

my $PLACEHOLDER_KIB = 1024;

sub is_temporary {
    my ($name) = @_;
    return $name =~ m/\Avm-[0-9]+-unpacked-ova-[0-9]+\.[a-z0-9]+\z/ ? 1 : 0;
}

# new_name returns a free name in a guest's directory if an allocation is for such an image.
sub new_name {
    my ($dir, $vmid, $format, $kib) = @_;

    return if $kib != $PLACEHOLDER_KIB || $format ne 'vmdk' && !-d "$dir/tmp_${$}_$vmid";
    my $number = 0;
    $number++ while -e "$dir/vm-$vmid-unpacked-ova-$number.$format";
    return "vm-$vmid-unpacked-ova-$number.$format";
}

1;
