package PVE::Storage::Plugin;

# Stand-in for the base class of storage plugins: signatures and results of its methods as far as the
# plugin relies on them, over plain files. It must refuse what the real one refuses: see refusals.t.

use strict;
use warnings;

use File::Path;

our $API = $ENV{TRINAS_API} || 17; # see PVE::Storage
my $data = {
    propertyList => {
        map { $_ => {} } qw(type storage nodes content disable prune-backups max-protected-backups shared
            format preallocation content-dirs), $API >= 12 ? 'snapshot-as-volume-chain' : (),
            $API >= 17 ? qw(path create-subdirs bwlimit) : 'options',
    },
};
my $subdirs = {
    images => 'images', rootdir => 'private', iso => 'template/iso', vztmpl => 'template/cache', backup => 'dump',
    snippets => 'snippets', $API >= 11 ? (import => 'import') : (),
};

sub private { return $data }
sub register { my ($class) = @_; $data->{plugins}->{ $class->type() } = $class; return }

sub init {
    my ($class) = @_;

    my @plugins = map { $data->{plugins}->{$_} } sort keys %{ $data->{plugins} };
    for my $plugin (@plugins) {
        my $own = $plugin->properties();
        for my $name (keys %$own) {
            die "duplicate property '$name'" if $data->{propertyList}->{$name};
            $data->{propertyList}->{$name} = $own->{$name};
        }
    }
    for my $plugin (@plugins) {
        my $options = $plugin->options();
        $data->{propertyList}->{$_} or die "undefined property '$_'" for keys %$options;
    }
    return;
}

sub get_vtype_subdirs { return $subdirs }

sub check_config {
    my ($class, $storeid, $config, $create) = @_;
    for my $key (grep { $_ ne 'type' } keys %$config) {
        my $option = $class->options()->{$key} or die "unexpected property '$key'\n";
        die "can't change value of fixed parameter '$key'\n" if $option->{fixed} && !$create;
    }
    return { %$config, type => $class->type() };
}

sub parse_volume_id {
    my ($volid) = @_;
    return $volid =~ m/^([a-z][a-z0-9_.-]*[a-z0-9]):(.+)$/i ? ($1, $2) : die "unable to parse volume ID '$volid'\n";
}

sub get_subdir {
    my ($class, $scfg, $vtype) = @_;
    $vtype = 'images' if $API >= 17 && $vtype =~ m/^(vm-vol|vm-state|ct-vol)$/;
    return "$scfg->{path}/" . ($scfg->{'content-dirs'}->{$vtype} // $subdirs->{$vtype} // die "unknown vtype '$vtype'\n");
}

sub guest_volume_vtype {
    my ($class, $format, $name) = @_;
    return 'images' if $class->api() < 17;
    return $format eq 'subvol' ? 'ct-vol' : $name =~ m/^vm-\d+-state-/ ? 'vm-state' : 'vm-vol';
}

sub format_of {
    my ($file) = @_;
    die "'$file' is a snapshot's file\n" if $API >= 12 && $file =~ m/^snap-.*\.qcow2$/;
    return $file =~ m!^[^/\s]+\.(raw|qcow2|vmdk|subvol)$! ? "$1" : die "unable to parse volume filename '$file'\n";
}

my %ending = (iso => qr/\.(?:iso|img)/, vztmpl => qr/\.tar\.(?:gz|xz|zst)/, backup => qr/\.(?:tar|vma)(?:\.(?:gz|lzo|zst))?/,
    snippets => qr/./, import => qr/\.(?:ova|ovf|qcow2|raw|vmdk)/);

sub parse_volname {
    my ($class, $volname) = @_;
    if (my ($base_vmid, $base, $vmid, $name) = $volname =~ m!^(?:(\d+)/([^/]+)/)?(\d+)/([^/]+)$!) {
        my ($format) = map { format_of($_) } $name, $base // ();
        return ($class->guest_volume_vtype($format, $name), $name, $vmid, $base, $base_vmid,
            index($name, 'base-') == 0 ? 'base-' : undef, $format);
    }
    my ($vtype, $file) = $volname =~ m!^(iso|vztmpl|backup|snippets|import)/([^/]+)$!;
    return ($vtype, $file, undef, undef, undef, undef, 'raw') if $vtype && $file =~ m/$ending{$vtype}$/;
    die "unable to parse directory volume name '$volname'\n";
}

sub filesystem_path {
    my ($class, $scfg, $volname, $snapname) = @_;
    my ($vtype, $name, $vmid, $format) = ($class->parse_volname($volname))[0 .. 2, 6];
    die "can't snapshot this image format\n" if defined($snapname) && $format ne 'qcow2';
    $name = "snap-$snapname-$name" if $snapname && $snapname ne 'current' && $scfg->{'snapshot-as-volume-chain'};
    my $path = $class->get_subdir($scfg, $vtype) . (defined($vmid) ? "/$vmid" : '') . "/$name";
    return wantarray ? ($path, $vmid, $vtype) : $path;
}

sub path { my ($class, $scfg, $volname, $storeid, $snapname) = @_; return $class->filesystem_path($scfg, $volname, $snapname) }
sub map_volume { my ($class, $storeid, $scfg, $volname, $snapname) = @_; return scalar($class->path($scfg, $volname, $storeid, $snapname)) }

sub find_free_diskname {
    my ($class, $storeid, $scfg, $vmid, $format, $with_extension) = @_;
    my $extension = $with_extension ? ".$format" : '';
    my %taken = map { $_->{volid} =~ m/(?:vm|base)-$vmid-disk-(\d+)\Q$extension\E/ ? ($1 => 1) : () } @{ $class->list_images($storeid, $scfg, $vmid) };
    my ($free) = grep { !$taken{$_} } 0 .. keys(%taken);
    return "vm-$vmid-disk-$free$extension";
}

# A directory's, for the formats that the plugin has.
sub volume_has_feature {
    my ($class, $scfg, $feature, $storeid, $volname, $snapname, $running, $opts) = @_;
    my ($is_base, $format) = ($class->parse_volname($volname))[5, 6];
    my $state = $snapname ? 'snap' : $is_base ? 'base' : 'current';
    return 0 if $feature eq 'clone' && $opts->{valid_target_formats} && !grep { $_ eq 'qcow2' } @{ $opts->{valid_target_formats} };
    return 1 if "$feature $state" =~ m/^(?:clone base|template current|copy base|copy current|sparseinit base|sparseinit current|rename current)$/;
    return $format eq 'qcow2' && "$feature $state" =~ m/^(?:snapshot current|snapshot snap|copy snap)$/ ? 1 : undef;
}

sub volume_size_info {
    my ($class, $scfg, $storeid, $volname) = @_;
    my $path = $class->filesystem_path($scfg, $volname);
    return $path =~ m/\.vmdk\z/ && qx(qemu-img info '$path') =~ m/\((\d+) bytes/ ? $1 : -s $path;
}

# put makes a file of a size.
sub put {
    my ($path, $size) = @_;
    my ($dir) = $path =~ m!^(.*)/!;
    File::Path::make_path($dir);
    open(my $fh, '>', $path) or die "$path: $!\n";
    truncate($fh, $size) or die "$path: $!\n";
    close($fh) or die "$path: $!\n";
    return;
}

# vacant returns the path for a new file of a guest.
sub vacant {
    my ($class, $scfg, $vmid, $name) = @_;
    my $path = $class->get_subdir($scfg, 'images') . "/$vmid/$name";
    return -e $path ? die "'$path' already exists\n" : $path;
}

sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $fmt, $name, $size) = @_;
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, $fmt, 1);
    die "illegal name '$name' - wrong extension for format\n" if format_of($name) ne $fmt;
    put(vacant($class, $scfg, $vmid, $name), 1024 * $size);
    return "$vmid/$name";
}

# As on NFS.
sub run_command { my ($command) = @_; die "$command->[0]: Operation not supported\n" }

sub chattr {
    my (@arguments) = @_;
    eval { run_command(['/usr/bin/chattr', @arguments]) };
    warn $@ if $@;
    return;
}

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;
    my ($name, $vmid, $is_base) = ($class->parse_volname($volname))[1, 2, 5];
    die "create_base not possible with '$volname'\n" if $is_base || !defined($vmid);
    $name =~ s/^vm-/base-/;
    my $base = "$vmid/$name";
    rename($class->filesystem_path($scfg, $volname), vacant($class, $scfg, $vmid, $name)) or die "rename: $!\n";
    chmod(0444, scalar($class->filesystem_path($scfg, $base)));
    chattr('+i', scalar($class->filesystem_path($scfg, $base)));
    return $base;
}

sub free_image {
    my ($class, $storeid, $scfg, $volname, $is_base) = @_;
    chattr('-i', scalar($class->filesystem_path($scfg, $volname))) if $is_base;
    unlink($class->filesystem_path($scfg, $volname)) or warn "disk image '$volname' does not exist\n";
    return;
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $vmid, $name) = @_;
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, ($class->parse_volname($volname))[6], 1);
    my $new = vacant($class, $scfg, $vmid, $name);
    File::Path::make_path($new =~ m!^(.*)/!);
    rename($class->filesystem_path($scfg, $volname), $new) or die "rename: $!\n";
    return "$storeid:$vmid/$name";
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running) = @_;
    die "can't resize this image format\n" if $volname !~ m/\.(?:raw|qcow2)$/;
    return 1 if $running;
    die "resize: cannot shrink\n" if $size < (-s $class->filesystem_path($scfg, $volname) || 0);
    truncate($class->filesystem_path($scfg, $volname), $size) or die "resize: $!\n";
    return;
}

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    die "can't snapshot this image format\n" if $volname !~ m/\.qcow2$/;
    return if !$scfg->{'snapshot-as-volume-chain'};
    $class->rename_snapshot($scfg, $storeid, $volname, 'current', $snap);
    put(scalar($class->filesystem_path($scfg, $volname)), 0);
    return;
}

sub volume_snapshot_rollback { die "can't roll back\n" }

# Of a guest that runs QEMU has emptied the file.
sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snap, $running) = @_;
    die "can't delete snapshot for this image format\n" if $volname !~ m/\.qcow2$/;
    return if !$running || !$scfg->{'snapshot-as-volume-chain'};
    my $path = $class->filesystem_path($scfg, $volname, $snap);
    unlink($path) or die "unlink '$path' failed - $!\n";
    return;
}

if ($API >= 12) {
    no strict 'refs'; ## no critic (ProhibitNoStrict)
    *rename_snapshot = sub {
        my ($class, $scfg, $storeid, $volname, $from, $to) = @_;
        my ($old, $new) = map { scalar($class->filesystem_path($scfg, $volname, $_)) } $from, $to;
        rename($old, $new) or die "rename '$old' to '$new' failed - $!\n";
        return;
    };
}

sub clone_image {
    my ($class, $scfg, $storeid, $volname, $vmid, $snap) = @_;
    my ($name, $owner, $is_base) = ($class->parse_volname($volname))[1, 2, 5];
    die "clone_image only works on base images\n" if $snap || !$is_base;
    return "$owner/$name/" . alloc_image($class, $storeid, $scfg, $vmid, 'qcow2', undef, 1);
}

# Those that the tests look at only for whether they are called.
sub list_volumes { return [] }
sub volume_rollback_is_possible { return 1 }
sub volume_snapshot_info { return {} }
sub prune_backups { my ($class, $scfg, $storeid, undef, $vmid) = @_; return $class->list_volumes($storeid, $scfg, $vmid, ['backup']) }

sub qemu_blockdev_options {
    my ($class, $scfg, $storeid, $volname, undef, $options) = @_;
    return { driver => 'file', filename => scalar($class->path($scfg, $volname, $storeid, $options->{'snapshot-name'})) };
}

sub volume_export_formats {
    my ($class, $scfg, $storeid, $volname, $snapshot, $base, $with_snapshots) = @_;
    return defined($snapshot) || defined($base) || $with_snapshots ? () : ('raw+size');
}

sub volume_export {
    my ($class, $scfg, $storeid, $fh, $volname, $format, $snapshot) = @_;
    die "volume export format $format not available for $class\n" if defined($snapshot) || $format ne 'raw+size';
    my $path = $class->path($scfg, $volname, $storeid);
    open(my $in, '<', $path) or die "$path: $!\n";
    syswrite($fh, pack('Q<', -s $in));
    local $/ = undef;
    syswrite($fh, scalar(<$in>));
    close($in) or die "$path: $!\n";
    return;
}

sub volume_import {
    my ($class, $scfg, $storeid, $fh, $volname, $stream, undef, undef, undef, $allow_rename) = @_;
    my ($vtype, $name, $vmid, undef, undef, undef, $format) = $class->parse_volname($volname);
    die "cannot import format $stream into a file of format $format\n" if $stream ne "$format+size";
    my $exists = -e $class->filesystem_path($scfg, $volname);
    die "'$volname' already exists\n" if $exists && !($allow_rename && defined($vmid));
    sysread($fh, my $size, 8) == 8 or die "import: no size found in export header, aborting.\n";
    $size = int((unpack('Q<', $size) + 1023) / 1024);
    if (defined($vmid)) {
        my $got = $class->alloc_image($storeid, $scfg, $vmid, $format, $exists ? undef : $name, $size);
        die "unexpected allocated name '$got'\n" if !$exists && $got ne $volname;
        $volname = $got;
    }
    my $path = $class->filesystem_path($scfg, $volname);
    open(my $out, '>', $path) or die "$path: $!\n";
    while (sysread($fh, my $data, 65536)) {
        syswrite($out, $data);
    }
    close($out) or die "$path: $!\n";
    return "$storeid:$volname";
}

1;
