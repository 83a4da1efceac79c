package Trinas::Snapshots;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Snapshots and clones. The agent creates those of raw images, instantly at any size, and also while a
# guest runs. For qcow2 images, Proxmox's own methods keep them inside the image or in files beside it.

use strict;
use warnings;

use JSON;
use Time::Local qw(timegm);

use Trinas::Agent qw(is_true number);
use Trinas::Directory;
use Trinas::Names;
use Trinas::Users;
use Trinas::Volume;

use base qw(Trinas::Directory);

my $LIMIT = $Trinas::Volume::LIMIT;

# The name of a backup's snapshot of a container. Proxmox reserves it.
my $OF_BACKUP = 'vzdump';

# The features that raw images have here beyond those of Proxmox's directory storage, for the current
# image, a template (base) and a snapshot.
my $FEATURES = {
    snapshot => { current => 1, snap => 1 },
    clone => { base => 1, snap => 1 },
    copy => { snap => 1 },
};

sub volume_has_feature {
    my ($class, $scfg, $feature, $storeid, $volname, $snapname, @rest) = @_;

    if (is_raw($class, $volname)) {
        my $state = $snapname ? 'snap' : ($class->parse_volname($volname))[5] ? 'base' : 'current';
        return 1 if $FEATURES->{$feature}->{$state};
    }
    return $class->SUPER::volume_has_feature($scfg, $feature, $storeid, $volname, $snapname, @rest);
}

our $exported; # the snapshot that is being exported

# Proxmox mounts and copies snapshots by their path. The agent provides a file that is deleted with the
# snapshot. So deactivation has nothing to do, and several readers may use it at once.
sub filesystem_path {
    my ($class, $scfg, $volname, $snapname) = @_;

    $snapname //= $exported;
    return $class->SUPER::filesystem_path($scfg, $volname, $snapname) if !defined($snapname) || !is_raw($class, $volname);
    my (undef, $vmid, $vtype) = $class->SUPER::filesystem_path($scfg, $volname);
    my $opened = request($scfg, 'POST', in_agent($snapname) . '/open', body => { path => path_of($class, $scfg, $volname) });
    my ($file) = ($opened->{path} // '') =~ m!\A(\.?[A-Za-z0-9_-]+/[A-Za-z0-9._:\@+-]+)\z!
        or die "the agent does not say where snapshot '$snapname' of volume '$volname' can be read\n";
    return wantarray ? ("$scfg->{path}/$file", $vmid, $vtype) : "$scfg->{path}/$file";
}

# A clone is independent of its source, so its name includes no base image, as with LVM-thin.
sub clone_image {
    my ($class, $scfg, $storeid, $volname, $vmid, $snap) = @_;

    return $class->SUPER::clone_image($scfg, $storeid, $volname, $vmid, $snap) if !is_raw($class, $volname);
    die "cannot clone volume '$storeid:$volname': it is no template, and no snapshot is given\n"
        if !defined($snap) && !($class->parse_volname($volname))[5];
    # Otherwise the agent would use the snapshot of a removed image of the same name.
    die "cannot clone volume '$storeid:$volname': it has no snapshot '$snap'\n" if defined($snap) && !has_snapshot($class, $scfg, $volname, $snap);

    my $name = $class->find_free_diskname($storeid, $scfg, $vmid, 'raw', 1);
    my $folder = Trinas::Volume::in_volume($scfg, $class->get_subdir($scfg, 'images')) . "/$vmid";
    request($scfg, 'POST', 'provide', body => { nodes => [], folders => [$folder], create => JSON::false });
    my $body = { path => path_of($class, $scfg, $volname), to => "$folder/$name" };
    $body->{snapshot} = $snap if defined($snap);
    request($scfg, 'POST', 'clone', body => $body);
    return Trinas::Names::listed($scfg, "$vmid/$name");
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running, $snapname) = @_;

    die "cannot resize snapshot '$snapname' of volume '$storeid:$volname': it is of a raw image\n"
        if defined($snapname) && is_raw($class, $volname);
    return $class->SUPER::volume_resize($scfg, $storeid, $volname, $size, $running, $snapname);
}

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;

    return as_writer($class, 'volume_snapshot', $scfg, $storeid, $volname, $snap) if !is_raw($class, $volname);
    my $body = { name => $snap, paths => [path_of($class, $scfg, $volname)] };
    serving($scfg);
    Trinas::Volume::flush($scfg, $body->{paths}->[0]);
    my $take = sub { request($scfg, 'POST', 'snapshots', body => $body) };
    return if eval { $take->(); 1 };
    my $err = $@;
    # A killed backup may have left its snapshot behind, without an entry in the guest's configuration.
    die $err if $snap ne $OF_BACKUP || !eval { has_snapshot($class, $scfg, $volname, $snap) };
    $class->volume_snapshot_delete($scfg, $storeid, $volname, $snap);
    $take->();
    return;
}

# Any snapshot can be rolled back to, and later ones stay. Proxmox checks all of a guest's disks before it
# changes the first.
sub volume_rollback_is_possible {
    my ($class, $scfg, $storeid, $volname, $snap, $blockers) = @_;

    if (!is_raw($class, $volname)) {
        $class->SUPER::volume_rollback_is_possible($scfg, $storeid, $volname, $snap, $blockers);
    } elsif (!has_snapshot($class, $scfg, $volname, $snap)) {
        die "cannot roll back volume '$storeid:$volname': it has no snapshot '$snap'\n";
    }
    Trinas::Users::refuse_rollback($scfg, "$storeid:$volname", path_of($class, $scfg, $volname), $snap);
    return 1;
}

# Proxmox has stopped the guest by now, and has called volume_rollback_is_possible again.
sub volume_snapshot_rollback {
    my ($class, $scfg, $storeid, $volname, $snap) = @_;

    return as_writer($class, 'volume_snapshot_rollback', $scfg, $storeid, $volname, $snap) if !is_raw($class, $volname);
    my $path = path_of($class, $scfg, $volname);
    serving($scfg);
    Trinas::Users::await_loops("$scfg->{path}/$path", $LIMIT->{claim});
    my @users = Trinas::Users::of_file("$scfg->{path}/$path");
    die "cannot roll back volume '$storeid:$volname': it is open in " . Trinas::Users::names(@users) . ": stop that first\n" if @users;
    Trinas::Volume::flush($scfg, $path);
    request($scfg, 'POST', 'rollback', body => { name => $snap, paths => [$path], idle => JSON::true });
    return;
}

sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snap, $running) = @_;

    return as_writer($class, 'volume_snapshot_delete', $scfg, $storeid, $volname, $snap, $running) if !is_raw($class, $volname);
    my $query = { path => path_of($class, $scfg, $volname) };
    # If the image lacks the snapshot, the agent would delete that of a removed image of the same name.
    my $has = has_snapshot($class, $scfg, $volname, $snap);
    my $got = $has ? Trinas::Agent::ask($scfg, 'DELETE', in_agent($snap), query => $query, limit => $LIMIT->{claim}) : undef;
    # A missing snapshot is no error, so that an interrupted deletion can be repeated.
    if (!$has || Trinas::Volume::is_missing($got)) {
        warn "volume '$storeid:$volname' has no snapshot '$snap' any more\n";
    } elsif (defined($got->{error})) {
        die "$got->{error}\n";
    }
    return;
}

# A container's file system is on a loop device of this node, and the agent cannot flush its cache.
sub volume_snapshot_needs_fsfreeze { return 1 }

sub volume_snapshot_info {
    my ($class, $scfg, $storeid, $volname) = @_;

    return $class->SUPER::volume_snapshot_info($scfg, $storeid, $volname) if !is_raw($class, $volname);
    my $info = {};
    for my $snapshot (@{ snapshots_of($class, $scfg, $volname) }) {
        my ($year, $month, $day, $hour, $minute, $second, $fraction) =
            ($snapshot->{created} // '') =~ m/\A(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,9}))?Z\z/
            or die "the agent does not say when a snapshot of volume '$storeid:$volname' was made\n";
        my $timestamp = timegm($second, $minute, $hour, $day, $month - 1, $year);
        $info->{ $snapshot->{name} } = {
            id => join('-', number($snapshot->{file}), $timestamp, $fraction // 0),
            timestamp => $timestamp,
            'virtual-size' => number($snapshot->{size_bytes}),
        };
    }
    return $info;
}

sub rename_snapshot {
    my ($class, $scfg, $storeid, $volname, $from, $to) = @_;

    die "cannot rename snapshot '$from' of volume '$storeid:$volname': it is of a raw image\n" if is_raw($class, $volname);
    return $class->SUPER::rename_snapshot($scfg, $storeid, $volname, $from, $to);
}

sub volume_export_formats {
    my ($class, $scfg, $storeid, $volname, $snapshot, $base, $with_snapshots) = @_;

    $snapshot = undef if is_raw($class, $volname);
    return $class->SUPER::volume_export_formats($scfg, $storeid, $volname, $snapshot, $base, $with_snapshots);
}

sub volume_export {
    my ($class, $scfg, $storeid, $fh, $volname, $format, $snapshot, @rest) = @_;

    return $class->SUPER::volume_export($scfg, $storeid, $fh, $volname, $format, $snapshot, @rest)
        if !defined($snapshot) || !is_raw($class, $volname);
    local $exported = $snapshot;
    return $class->SUPER::volume_export($scfg, $storeid, $fh, $volname, $format, undef, @rest);
}

# Plain functions

# forget deletes all snapshots of an image that is about to be removed, whatever its format. Proxmox does
# not delete them, and their space would never be reclaimed.
sub forget {
    my ($class, $scfg, $volname) = @_;

    return if !Trinas::Volume::is_image(($class->parse_volname($volname))[0]);
    serving($scfg);
    my $query = { path => path_of($class, $scfg, $volname) };
    my $got = Trinas::Agent::ask($scfg, 'DELETE', 'snapshots', query => $query, limit => $LIMIT->{claim});
    die "$got->{error}\n" if defined($got->{error}) && !Trinas::Volume::is_missing($got);
    return;
}

# is_raw tells whether a volume is a guest's raw image.
sub is_raw {
    my ($class, $volname) = @_;

    my ($vtype, $format) = ($class->parse_volname($volname))[0, 6];
    return Trinas::Volume::is_image($vtype) && $format eq 'raw';
}

# as_writer calls Proxmox's method for the snapshots of a qcow2 image, with the image activated.
sub as_writer {
    my ($class, $method, $scfg, $storeid, $volname, @rest) = @_;

    my $inherited = Trinas::Directory->can($method);
    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        return (scalar($inherited->($class, $scfg, $storeid, $volname, @rest)), $volname);
    });
}

sub path_of {
    my ($class, $scfg, $volname) = @_;

    local $exported = undef;
    return Trinas::Volume::path_of($class, $scfg, $volname);
}

# serving waits for a primary, once for each call from Proxmox, so that the agent can say why there is
# none.
sub serving {
    my ($scfg) = @_;
    Trinas::Volume::serving($scfg, $LIMIT->{primary}) if !$Trinas::Directory::asked;
    return;
}

sub request {
    my ($scfg, $method, $what, %opt) = @_;
    serving($scfg);
    return Trinas::Agent::need($scfg, $method, $what, %opt, limit => $LIMIT->{claim});
}

sub in_agent { my ($snap) = @_; return 'snapshots/' . Trinas::Agent::escape($snap) }

sub snapshots_of {
    my ($class, $scfg, $volname) = @_;
    my $all = request($scfg, 'GET', 'snapshots', query => { path => path_of($class, $scfg, $volname) });
    # Those of a removed image of the same name do not count, except for a TPM whose file swtpm_setup has replaced.
    return [grep { !is_true($_->{removed}) || is_true($_->{inherited}) } @$all];
}

sub has_snapshot {
    my ($class, $scfg, $volname, $snap) = @_;
    return scalar(grep { $_->{name} eq $snap } @{ snapshots_of($class, $scfg, $volname) });
}

1;
