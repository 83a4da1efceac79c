package PVE::Storage::Plugin;

# Stand-in for the base class of storage plugins: signatures and results of its methods as far as the
# plugin relies on them, over plain files.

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
sub check_config { my (undef, undef, $config) = @_; return {%$config} }

sub parse_volume_id {
    my ($volid) = @_;
    return $volid =~ m/^([^:]+):(.+)$/ ? ($1, $2) : die "unable to parse volume ID '$volid'\n";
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

sub parse_volname {
    my ($class, $volname) = @_;
    if ($volname =~ m!^(\d+/[^/]+)?/?(\d+)/([^/]+\.(raw|qcow2|vmdk|subvol))$!) {
        my ($base, $vmid, $name, $format) = ($1, $2, $3, $4);
        return ($class->guest_volume_vtype($format, $name), $name, $vmid, $base ? split('/', $base) : (undef, undef),
            index($name, 'base-') == 0 ? 'base-' : undef, $format);
    }
    return ($1, $2, undef, undef, undef, undef, 'raw') if $volname =~ m!^(iso|vztmpl|backup|snippets|import)/([^/]+)$!;
    die "unable to parse directory volume name '$volname'\n";
}

sub filesystem_path {
    my ($class, $scfg, $volname, $snapname) = @_;
    my ($vtype, $name, $vmid, $format) = ($class->parse_volname($volname))[0 .. 2, 6];
    die "can't snapshot this image format\n" if defined($snapname) && $format ne 'qcow2';
    $name = "snap-$snapname-$name" if $snapname && $snapname ne 'current' && $scfg->{'snapshot-as-volume-chain'};
    my $path = $class->get_subdir($scfg, $vtype) . ($volname =~ m/^\d/ ? "/$vmid" : '') . "/$name";
    return wantarray ? ($path, $vmid, $vtype) : $path;
}

sub path { my ($class, $scfg, $volname, $storeid, $snapname) = @_; return $class->filesystem_path($scfg, $volname, $snapname) }
sub map_volume { my ($class, $storeid, $scfg, $volname, $snapname) = @_; return scalar($class->path($scfg, $volname, $storeid, $snapname)) }

sub find_free_diskname {
    my ($class, $storeid, $scfg, $vmid, $format) = @_;
    my %taken = map { $_->{volid} => 1 } @{ $class->list_images($storeid, $scfg, $vmid) };
    my ($free) = grep { !$taken{"$storeid:$vmid/$_"} } map { "vm-$vmid-disk-$_.$format" } 0 .. 9;
    return $free;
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

sub volume_size_info { my ($class, $scfg, $storeid, $volname) = @_; return -s $class->filesystem_path($scfg, $volname) }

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

sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $fmt, $name, $size) = @_;
    $name //= "vm-$vmid-disk-0.$fmt";
    put("$scfg->{path}/images/$vmid/$name", 1024 * $size);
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
    (my $base = $volname) =~ s!/vm-!/base-!;
    rename($class->filesystem_path($scfg, $volname), $class->filesystem_path($scfg, $base)) or die "rename: $!\n";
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
    my $new = $class->filesystem_path($scfg, "$vmid/$name");
    File::Path::make_path($new =~ m!^(.*)/!);
    rename($class->filesystem_path($scfg, $volname), $new) or die "rename: $!\n";
    return "$storeid:$vmid/$name";
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running) = @_;
    return 1 if $running;
    truncate($class->filesystem_path($scfg, $volname), $size) or die "resize: $!\n";
    return;
}

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;
    return if !$scfg->{'snapshot-as-volume-chain'};
    $class->rename_snapshot($scfg, $storeid, $volname, 'current', $snap);
    put(scalar($class->filesystem_path($scfg, $volname)), 0);
    return;
}

sub volume_snapshot_rollback { die "can't roll back\n" }

# Of a guest that runs QEMU has emptied the file.
sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snap, $running) = @_;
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

# Those that the tests look at only for whether they are called.
sub list_volumes { return [] }
sub clone_image { return '100/base-100-disk-1.raw/101/vm-101-disk-0.qcow2' }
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
    die "volume export format $format not available for $class\n" if defined($snapshot);
    my $path = $class->path($scfg, $volname, $storeid);
    open(my $in, '<', $path) or die "$path: $!\n";
    syswrite($fh, pack('Q<', -s $in));
    local $/ = undef;
    syswrite($fh, scalar(<$in>));
    close($in) or die "$path: $!\n";
    return;
}

sub volume_import {
    my ($class, $scfg, $storeid, $fh, $volname) = @_;
    my ($vtype, $name, $vmid, undef, undef, undef, $format) = $class->parse_volname($volname);
    sysread($fh, my $size, 8) == 8 or die "import: no size found in export header, aborting.\n";
    $size = int((unpack('Q<', $size) + 1023) / 1024);
    my $path = $class->filesystem_path($scfg, $volname);
    defined($vmid) ? $class->alloc_image($storeid, $scfg, $vmid, $format, $name, $size) : put($path, 0);
    open(my $out, '>', $path) or die "$path: $!\n";
    while (sysread($fh, my $data, 65536)) {
        syswrite($out, $data);
    }
    close($out) or die "$path: $!\n";
    return "$storeid:$volname";
}

1;
