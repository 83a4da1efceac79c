package Trinas::Settings;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The settings of a storage of type "trinas": their names, their place in the web interface, and their
# valid values. The error for an invalid value names the property.
#
# The schema has no patterns and no lengths. When Proxmox reads storage.cfg, it drops a value that does
# not match, and the default would then select another volume. Only the options with a fixed set of values
# are restricted, because their defaults work too.

use strict;
use warnings;

use Trinas::Names;

# properties returns the properties that no other storage has. Proxmox VE 9.3 builds its dialog from title
# and description.
sub properties {
    return {
        'trinas-volume' => {
            title => 'Volume',
            description => "Name of the trinas volume. Default: the storage's ID. Made when there is none.",
            type => 'string',
        },
        'trinas-cluster' => {
            title => 'Cluster ID',
            description => "ID of the trinas cluster that has the volume. Filled in when the storage is added.",
            type => 'string',
        },
        'trinas-options' => {
            title => 'Mount Options',
            description => "NFS mount options in addition to the plugin's, with commas between, and "
                . "'lazy-unmount', which lets the storage be deactivated while it is used.",
            type => 'string',
        },
        'trinas-disks' => {
            title => 'Disks',
            description => "How virtual machines reach their raw disks: over NBD ('nbd'), or through the mount ('file'). "
                . "Set to nbd when the storage is added; without it: file. A guest changes at its next start.",
            type => 'string',
            enum => ['nbd', 'file'],
        },
        'trinas-write-cache' => {
            title => 'Write Cache',
            description => "Give NBD disks with cache=writeback a write cache. Writes that a guest has not flushed can then "
                . "be lost if it or its host crashes. Default: off. A guest changes at its next start.",
            type => 'boolean',
        },
        'trinas-formats' => {
            title => 'Formats',
            description => "The formats that Proxmox offers for new disks: only 'raw', which has NBD, instant snapshots "
                . "and discard, or 'all'. Without it: raw in block mode, otherwise all, and Proxmox's dialogs then choose qcow2.",
            type => 'string',
            enum => ['raw', 'all'],
            default => 'raw', # only the dialog uses it
        },
        'trinas-mode' => {
            title => 'Mode',
            description => "With 'block', new disks are raw and have names like vm-100-disk-0, as Kubernetes and many scripts "
                . "expect. With 'file', they have names like 100/vm-100-disk-0.raw. Without it: file. It cannot be changed later.",
            type => 'string',
            enum => ['block', 'file'],
            default => 'block', # only the dialog uses it
        },
    };
}

# Where the dialog shows each property. Those that need no choice are hidden, and so is format, which
# would offer unsupported values.
my @SHOWN = qw(content nodes disable prune-backups max-protected-backups trinas-volume trinas-mode);
my @ADVANCED = qw(preallocation snapshot-as-volume-chain trinas-disks trinas-write-cache trinas-formats trinas-options);
my @HIDDEN = qw(path shared content-dirs create-subdirs format bwlimit trinas-cluster);

my %FIXED = map { $_ => 1 } qw(path trinas-volume trinas-mode snapshot-as-volume-chain); # once the storage is added

# options returns the keys that a section of storage.cfg may have. All are optional, because the dialog
# would show and require the others.
sub options { return { map { $_ => { optional => 1, $FIXED{$_} ? (fixed => 1) : () } } @SHOWN, @ADVANCED, @HIDDEN } }

# dialog returns the keys of plugindata that Proxmox VE 9.3 uses. Earlier versions ignore them.
sub dialog {
    return (
        meta => { 'display-name' => 'trinas (replicated)' },
        'advanced-properties' => { map { $_ => 1 } @ADVANCED },
        'hidden-properties' => { map { $_ => 1 } @HIDDEN },
    );
}

# formats returns the supported image formats, and the default.
sub formats { return [{ raw => 1, qcow2 => 1 }, 'raw'] }

# is_migration tells whether Proxmox is about to send a volume from another node as it is. It refuses a format that is
# not offered, and cannot convert there. Cloud-init drives are usually qcow2.
sub is_migration {
    return scalar(grep { ((caller($_))[3] // '') =~ m/\APVE::Storage::(?:storage_migrate|volume_import_start)\z/ } 1 .. 6);
}

# offered_formats returns the formats that Proxmox may choose for a storage's new disks (get_formats).
sub offered_formats {
    my ($scfg) = @_;

    my $offered = $scfg->{'trinas-formats'} // (Trinas::Names::is_block_mode($scfg) && !is_migration() ? 'raw' : 'all');
    return { default => 'raw', valid => { raw => 1 } } if $offered eq 'raw';
    my ($valid, $usual) = @{ formats() };
    return { default => $scfg->{format} || $usual, valid => $valid };
}

# check_format dies if an image format is not supported.
sub check_format {
    my ($storeid, $format) = @_;

    return if formats()->[0]->{$format};
    my $use = $format eq 'subvol' ? "raw, with a size (as in $storeid:8)" : 'qcow2';
    die "storage '$storeid' cannot have images of format $format: use $use\n";
}

# check dies if one of the settings is invalid.
sub check {
    my ($scfg) = @_;

    my ($volume, $cluster) = $scfg->@{ 'trinas-volume', 'trinas-cluster' };
    die "trinas-volume: '$volume' cannot be a volume's name: use 1 to 63 letters, digits, '-', '_' and '.', "
        . "beginning with a letter or digit\n"
        if defined($volume) && $volume !~ m/\A[A-Za-z0-9][A-Za-z0-9._-]{0,62}\z/;
    die "trinas-cluster: '$cluster' is no trinas cluster's ID: leave it out, and it is filled in\n"
        if defined($cluster) && $cluster !~ m/\A[A-Za-z0-9-]{1,64}\z/;
    mount_options($scfg);
    return;
}

# The mount options that may be added, with the pattern for their value. They exclude those that affect
# the safety of data (soft, intr, vers, proto) or the agent's address (port).
my $EXTRA = {
    (map { $_ => qr/\d{1,9}/ } qw(nconnect rsize wsize timeo retrans actimeo acregmin acregmax acdirmin acdirmax)),
    (map { $_ => undef } qw(noatime nodiratime relatime nosuid nodev noexec rdirplus nordirplus)),
    lookupcache => qr/all|none|pos|positive/,
};

# mount_options parses trinas-options. It returns a hash reference that maps each option's name to its
# text, and whether "lazy-unmount" is set.
sub mount_options {
    my ($scfg) = @_;

    my ($extra, $lazy) = ({}, 0);
    for my $option (split(/,/, $scfg->{'trinas-options'} // '')) {
        if ($option eq 'lazy-unmount') {
            $lazy = 1;
            next;
        }
        my ($name, $value) = split(/=/, $option, 2);
        my $known = defined($name) && exists($EXTRA->{$name});
        my $want = $known ? $EXTRA->{$name} : undef;
        die "trinas-options: '$option' cannot be used here: only lazy-unmount, " . join(', ', sort keys %$EXTRA) . "\n"
            if !$known || defined($want) != defined($value) || (defined($want) && $value !~ m/\A$want\z/);
        $extra->{$name} = $option;
    }
    return ($extra, $lazy);
}

1;
