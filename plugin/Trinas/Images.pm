package Trinas::Images;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The plugin's methods for what Proxmox calls volumes: images, templates and so on. It lists, activates,
# creates, changes and removes them.

use strict;
use warnings;

use Trinas::Agent qw(number);
use Trinas::Aliases;
use Trinas::Disk;
use Trinas::Names;
use Trinas::OVA;
use Trinas::Settings;
use Trinas::Snapshots;
use Trinas::TPM;
use Trinas::TaskLog;
use Trinas::Transfer;
use Trinas::Trim;
use Trinas::Users;
use Trinas::Volume;
use Trinas::WriteCache;

use base qw(Trinas::Transfer);

my $LIMIT = $Trinas::Volume::LIMIT;

# For a block name too, the result has the file's name, from which Proxmox's methods build the path.
sub parse_volname {
    my ($class, $volname) = @_;
    return $class->SUPER::parse_volname(Trinas::Names::file_name($volname));
}

# Proxmox takes a disk's number for free unless it is listed with the format's extension.
sub find_free_diskname {
    my ($class, $storeid, $scfg, @rest) = @_;
    return $class->SUPER::find_free_diskname($storeid, { %$scfg, 'trinas-mode' => 'file' }, @rest);
}

sub list_images {
    my ($class, $storeid, $scfg, $vmid, $vollist, $cache) = @_;

    my $formats = join('|', sort keys %{ $class->plugindata()->{format}->[0] });
    my $query = { folder => Trinas::Volume::in_volume($scfg, $class->get_subdir($scfg, 'images')) };
    $query->{vmid} = $vmid if defined($vmid) && !$vollist;
    my $images = Trinas::Agent::need($scfg, 'GET', 'images', query => $query, limit => $LIMIT->{list});
    my $wanted = $vollist ? { map { $_ => 1 } @$vollist } : undef;

    my $res = [];
    for my $image (@$images) {
        # The match untaints. Snapshot files of a qcow2 chain are not listed separately.
        next if $image->{path} !~ m!/(\d+)/([^/\s]+\.($formats|vmdk))\z!;
        my ($owner, $name, $format) = ($1, $2, $3);
        next if $name =~ m/\Asnap-.*\.qcow2\z/ || $format eq 'vmdk' && !Trinas::OVA::is_temporary($name);
        next if !$vollist && defined($vmid) && $owner ne $vmid;

        my $volname = "$owner/$name";
        my ($parent) = ($image->{parent} // '') =~ m/\A(\S+)\z/;
        $volname = "$1/$2/$owner/$name" if defined($parent) && $parent =~ m!\A\.\./(\d+)/([^/]+\.(?:$formats))\z!;
        next if $wanted && !$wanted->{"$storeid:$volname"} && !$wanted->{ "$storeid:" . Trinas::Names::block_name($volname) };

        my $info = {
            volid => "$storeid:" . Trinas::Names::listed($scfg, $volname),
            format => $image->{damage} ? 'invalid' : $format,
            size => number($image->{size_bytes}),
            used => number($image->{used_bytes}),
            vmid => $owner,
            parent => $parent,
        };
        my $ctime = number($image->{ctime_sec});
        $info->{ctime} = $ctime if $ctime;
        push @$res, $info;
    }
    return $res;
}

sub volume_size_info {
    my ($class, $scfg, $storeid, $volname, $timeout) = @_;

    my ($vtype, $format) = ($class->parse_volname($volname))[0, 6];
    return $class->SUPER::volume_size_info($scfg, $storeid, $volname, $timeout)
        if !Trinas::Volume::is_image($vtype) || $format eq 'vmdk'; # the agent cannot read that

    my $file = Trinas::Volume::file_of($class, $scfg, $volname, $timeout // $LIMIT->{claim});
    my $size = number($file->{size_bytes});
    return $size if !wantarray;
    my ($parent) = ($file->{parent} // '') =~ m/\A(\S+)\z/;
    return ($size, $format, number($file->{used_bytes}), $parent, number($file->{ctime_sec}));
}

sub map_volume {
    my ($class, @args) = @_;

    Trinas::TPM::prepare();
    return $class->SUPER::map_volume(@args);
}

# An activated image may be written only by this node, and by reachable nodes that have it active too
# (during a live migration). Activation is not recorded for other files, or for read-only ones.
sub activate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname, $cache, $hints) = @_;

    eval {
        if (my $path = recorded($class, $scfg, $volname, $snapname)) {
            my $got = Trinas::Volume::change($scfg, 'activate', $path, $LIMIT->{activate});
            die "$got->{error}\n" if defined($got->{error});
            Trinas::TaskLog::warn_if_degraded($scfg, $storeid);
        } else {
            Trinas::Volume::serving($scfg, $LIMIT->{activate} - $LIMIT->{release} - $LIMIT->{check});
            Trinas::Volume::file_of($class, $scfg, $volname, $LIMIT->{release}, $snapname);
        }
    };
    die "cannot activate volume '$storeid:$volname': $@" if $@;
    Trinas::Trim::prepare();
    return 1;
}

# Proxmox also deactivates images that another guest has open. Such an image stays active: the agent
# ensures that for NBD, and this method for the mount. Without a primary it stays active too, with a
# warning. A failed flush is an error, because it must keep a container from starting on another node.
sub deactivate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname, $cache) = @_;

    my $stays = "if volume '$storeid:$volname' is active on this node, it stays active";
    my $path = recorded($class, $scfg, $volname, $snapname) // return 1;
    if (!eval { Trinas::Volume::serving($scfg, $LIMIT->{release} - $LIMIT->{check}) }) {
        warn "$stays: $@";
        return 1;
    }
    Trinas::Users::await_loops("$scfg->{path}/$path", $LIMIT->{loop});
    my @users = Trinas::Users::of_file("$scfg->{path}/$path");
    return 1 if grep { $_->{guest} } @users; # a running QEMU flushes when its guest asks
    eval { Trinas::Volume::flush($scfg, $path) };
    die "$stays: $@" if $@;
    return 1 if @users;

    my $got = Trinas::Volume::change($scfg, 'deactivate', $path, $LIMIT->{release});
    # A deleted image is not active anywhere.
    warn "$stays: $got->{error}\n" if defined($got->{error}) && !Trinas::Volume::is_missing($got);
    return 1;
}

# Only writable raw images are served over NBD. Templates and snapshots are opened as files.
sub qemu_blockdev_options {
    my ($class, $scfg, $storeid, $volname, $machine_version, $options) = @_;

    my $path = Trinas::Snapshots::is_raw($class, $volname) ? recorded($class, $scfg, $volname, $options->{'snapshot-name'}) : undef;
    my $cached = defined($path) && Trinas::WriteCache::is_wanted($scfg, $storeid, $volname);
    my $disk = defined($path) ? Trinas::Disk::blockdev($scfg, $storeid, $volname, $path, { %$options, cached => $cached }) : undef;
    return $disk // $class->SUPER::qemu_blockdev_options($scfg, $storeid, $volname, $machine_version, $options);
}

# Changes to an image. The node where a guest last ran may still have it active, and then no other node
# can change it. So this node activates it for the change (as_writer).

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;

    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $storeid, $volname, "cannot make a template of volume '$storeid:$volname'");
        my $base = without_chattr(sub { $class->SUPER::create_base($storeid, $scfg, $volname) });
        return (Trinas::Names::listed($scfg, $base), $base);
    });
}

# The base class would also create formats that this plugin cannot list or use.
sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $fmt, $name, $size) = @_;

    my $file = $name ? undef : Trinas::OVA::new_name($class->get_subdir($scfg, 'images') . "/$vmid", $vmid, $fmt, $size);
    Trinas::Settings::check_format($storeid, $fmt) if !$file;
    $file //= Trinas::Names::new_file($storeid, $scfg, $vmid, $fmt, Trinas::Names::completed($scfg, $name, $fmt));
    return Trinas::Names::listed($scfg, $class->SUPER::alloc_image($storeid, $scfg, $vmid, $fmt, $file, $size));
}

sub free_image {
    my ($class, $storeid, $scfg, $volname, $is_base, $format) = @_;

    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $storeid, $volname, "cannot remove volume '$storeid:$volname'");
        Trinas::Snapshots::forget($class, $scfg, $volname);
        my $free = sub { $class->SUPER::free_image($storeid, $scfg, $volname, $is_base, $format) };
        my $path = Trinas::Volume::path_of($class, $scfg, $volname);
        return (Trinas::TaskLog::tell_of_trash($scfg, "$storeid:$volname", $path, sub { without_chattr($free) }), undef);
    });
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $target_vmid, $target_volname) = @_;

    my $format = ($class->parse_volname($volname))[6];
    $target_volname = Trinas::Names::new_file($storeid, $scfg, $target_vmid, $format, $target_volname);
    die "volume '$storeid:$volname' cannot be called '$target_volname': it is of format $format\n"
        if defined($target_volname) && $target_volname !~ m/\.\Q$format\E\z/;
    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $storeid, $volname, "cannot rename volume '$storeid:$volname'");
        my $volid = $class->SUPER::rename_volume($scfg, $storeid, $volname, $target_vmid, $target_volname);
        my $renamed = Trinas::Names::listed($scfg, (PVE::Storage::Plugin::parse_volume_id($volid))[1]);
        return ("$storeid:$renamed", $renamed);
    });
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running, $snapname) = @_;

    my $resize = sub {
        my ($by_qemu) = @_;
        # Proxmox takes the format from the extension here.
        return $class->SUPER::volume_resize($scfg, $storeid, Trinas::Names::file_name($volname), $size, $by_qemu, $snapname);
    };
    return Trinas::Volume::as_writer($class, $scfg, $volname, sub { return (scalar($resize->(0)), $volname) }) if !$running;

    # QEMU enlarges a file itself, in Proxmox's next step. Over NBD it can only learn that its disk has
    # grown.
    my $path = Trinas::Volume::path_of($class, $scfg, $volname);
    my $nodes = Trinas::Snapshots::is_raw($class, $volname) ? Trinas::Users::nbd_nodes($scfg, $path, ($class->parse_volname($volname))[2]) : {};
    return $resize->($running) if !%$nodes;
    $resize->(0);
    eval { Trinas::Disk::tell_size($scfg, $path, $nodes) };
    die "volume '$storeid:$volname' has its new size, which the guest sees from its next start on: $@" if $@;
    return;
}

# Plain functions

# before_unlink prepares the removal or renaming of an image. It dies if QEMU has the image open over NBD,
# because QEMU reconnects by name, or if its guest uses it by another ID. It also flushes the last writes of
# a stopped container.
sub before_unlink {
    my ($class, $scfg, $storeid, $volname, $cannot) = @_;

    Trinas::Aliases::refuse_second_id($class, $scfg, $storeid, $volname, $cannot);
    my $path = recorded($class, $scfg, $volname) // return;
    Trinas::Users::refuse_if_open($scfg, $path, $cannot);
    Trinas::Volume::flush($scfg, $path);
    return;
}

# without_chattr runs a method of Proxmox's that sets or clears a template's immutable flag. NFS has no such flag, and
# the method would print chattr's error. If Proxmox ever runs chattr another way, only that message comes back.
sub without_chattr {
    my ($code) = @_;

    my $run = PVE::Storage::Plugin->can('run_command') or return scalar($code->());
    no warnings qw(once redefine); ## no critic (ProhibitNoWarnings)
    local *PVE::Storage::Plugin::run_command = sub {
        my ($command, @options) = @_;
        return ref($command) eq 'ARRAY' && $command->[0] =~ m!/chattr\z! ? 0 : $run->($command, @options);
    };
    return scalar($code->());
}

# recorded returns an image's path in the volume if its activation is recorded, which is the case if a
# guest may write it. Otherwise it returns nothing.
sub recorded {
    my ($class, $scfg, $volname, $snapname) = @_;

    my ($vtype, $is_base) = ($class->parse_volname($volname))[0, 5];
    return if !Trinas::Volume::is_image($vtype) || $is_base || defined($snapname);
    return Trinas::Volume::path_of($class, $scfg, $volname);
}

1;
