package Trinas::Names;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The two forms of a raw disk's volume name. Programs that do not know the type trinas take it for block
# storage, and use the first:
#
#   block name                      file name
#   vm-100-disk-0                   100/vm-100-disk-0.raw
#   base-100-disk-0/vm-101-disk-0   100/base-100-disk-0.raw/101/vm-101-disk-0.raw
#
# Both resolve on every storage. trinas-mode only selects the form that is listed and returned. The agent
# has the same rule (agent/pve).

use strict;
use warnings;

my $DISK = qr{(?:vm|base)-[0-9]+-[^/\s]+};
my $EXTENSION = qr/\.(?:raw|qcow2|vmdk|subvol)\z/;

sub is_block_name {
    my ($volname) = @_;
    return $volname =~ m!\A(?:(?=base-)$DISK/)?$DISK\z! ? 1 : 0;
}

sub is_block_mode {
    my ($scfg) = @_;
    return ($scfg->{'trinas-mode'} // 'file') eq 'block';
}

# file_name returns the file name of a volume name in either form.
sub file_name {
    my ($volname) = @_;

    return $volname if !is_block_name($volname);
    return join('/', map { m/\A([a-z]+-([0-9]+)-.+)\z/ && "$2/$1.raw" } split(m!/!, $volname));
}

# block_name returns the block name of a volume name in either form, or its argument if there is none.
sub block_name {
    my ($volname) = @_;

    my $block = join('/', $volname =~ m![0-9]+/([^/]+)\.raw!g);
    return file_name($block) eq $volname ? $block : $volname;
}

# listed returns the one name by which a storage lists and returns a volume.
sub listed {
    my ($scfg, $volname) = @_;
    return is_block_mode($scfg) ? block_name($volname) : file_name($volname);
}

# check_new dies if a storage creates no disk of that name, because it would list it by another one.
sub check_new {
    my ($storeid, $scfg, $name) = @_;

    return if is_block_mode($scfg) || !is_block_name($name);
    # A VM's start recreates a missing cloud-init disk by the name that its configuration already has.
    return if $name =~ m/\Avm-[0-9]+-cloudinit\z/;
    die "storage '$storeid' names its disks like files, so it cannot create '$name': use the name '$name.raw' and the ID "
        . "'$storeid:" . file_name($name) . "', or add a storage for such names: "
        . "pvesm add trinas NAME --trinas-mode block --content images,rootdir\n";
}

# completed adds a missing extension in file mode, as Proxmox's own file storages do from storage API 16 on.
sub completed {
    my ($scfg, $name, $format) = @_;
    return $name && $name !~ $EXTENSION && !is_block_mode($scfg) && PVE::Storage->APIVER() >= 16 ? "$name.$format" : $name;
}

# new_file returns the file in a guest's directory for a new disk that is requested as $name, with or
# without an extension.
sub new_file {
    my ($storeid, $scfg, $vmid, $format, $name) = @_;

    return $name if !$name || $name =~ $EXTENSION || !is_block_name($name);
    die "'$name' is the name of a raw disk: use the format raw, or the name '$name.$format'\n" if $format ne 'raw';
    check_new($storeid, $scfg, $name);
    my ($file) = file_name($name) =~ m!\A\Q$vmid\E/([^/]+)\z!
        or die "'$name' cannot be a disk of guest $vmid: use a name that begins with 'vm-$vmid-'\n";
    return $file;
}

1;
