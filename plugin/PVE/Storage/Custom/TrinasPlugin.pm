package PVE::Storage::Custom::TrinasPlugin;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The storage type "trinas" of Proxmox VE: a volume of the trinas agent that runs on every node. To
# Proxmox it is a shared directory, mounted from the node's own agent over NFS on loopback. This file
# asks the agent and translates. It decides nothing and keeps nothing but the numbers of the last
# status. Every question has a time limit.
#
# Laid out as PVE::Storage::Plugin has its methods. Those that are not here are Proxmox's (Trinas::Directory,
# Trinas::Snapshots, Trinas::Transfer).

use strict;
use warnings;

use JSON;
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime);

use PVE::Cluster;
use PVE::ProcFSTools;

use Trinas::Agent qw(is_true number);
use Trinas::Disk;
use Trinas::Mount;
use Trinas::Settings;
use Trinas::Snapshots;
use Trinas::TaskLog;
use Trinas::Transfer;
use Trinas::Trim;
use Trinas::Users;
use Trinas::Volume;

use base qw(Trinas::Transfer);

my $LIMIT = $Trinas::Volume::LIMIT;
my $STATUS_OLD = 60; # seconds that the last numbers do when the agent is late

# What each version of the storage API meant for this plugin:
#  10  rename_volume, volume_snapshot_info, attributes           PVE 8.2, 8.3: inherited
#  11  backup providers; sensitive properties are declared       PVE 8.4: none
#  12  qemu_blockdev_options, get_formats; rename_snapshot,      PVE 9.0: done; inherited
#      volume_qemu_snapshot_method
#  13  $hints of activate_volume; on_update_hook_full            PVE 9.1: not needed; done
#  14  get_identity                                              PVE 9.2: done
#  15  $snapname of volume_resize; virtual-size of snapshots     PVE 9.2: passed on; done
#  16  volname_for_format, get_parsed_format                     PVE 9.2: inherited
#  17  types vm-vol, vm-state, ct-vol; every property is in      PVE 9.3: taken for images; done
#      options(); the dialog is made of the properties
my $OLDEST_API = 10;
my $NEWEST_API = 17;

# A plugin of a version below APIVER, but not below APIVER - APIAGE, works as it is. Proxmox then warns at every
# command all the same, and looks at the number for nothing else that matters here. So what this says is
# whether the plugin fits: the running version when it does, and one that Proxmox refuses when it does not.
sub api {
    my ($version, $age) = (PVE::Storage::APIVER(), PVE::Storage::APIAGE());
    return $version >= $OLDEST_API && $version - $age <= $NEWEST_API ? $version : $NEWEST_API;
}

# Configuration

sub type {
    return 'trinas';
}

# isolate-properties is left out: it would keep these from other storages, whose names differ anyway, and who asks
# for it and does not fit is not loaded.
sub plugindata {
    my $known = PVE::Storage::Plugin->get_vtype_subdirs();
    my @types = grep { exists($known->{$_}) } qw(images rootdir vztmpl iso backup snippets import);
    push @types, qw(vm-vol vm-state ct-vol) if PVE::Storage::APIVER() >= 17; # parts of images and rootdir
    return {
        content => [{ map { $_ => 1 } @types }, { images => 1 }],
        format => Trinas::Settings::formats(),
        'sensitive-properties' => {},
        Trinas::Settings::dialog(),
    };
}

sub properties {
    return Trinas::Settings::properties();
}

# Proxmox loads no storage at all when an option has no property: only what this version knows.
sub options {
    my ($class) = @_;

    my $known = { %{ $class->private()->{propertyList} }, %{ $class->properties() } };
    my $options = Trinas::Settings::options();
    return { map { $_ => $options->{$_} } grep { $known->{$_} } keys %$options };
}

# Also called for every entry when storage.cfg is read, with $create. It must not die then: an entry
# that cannot be read is in the way of others.
sub check_config {
    my ($class, $storeid, $config, $create, $skip_schema_check) = @_;

    if ($create) {
        $config->{path} //= "/mnt/pve/$storeid";
        $config->{'trinas-volume'} //= $storeid;
        # The base class preallocates metadata, which may take longer than the cluster's lock lasts.
        $config->{preallocation} //= 'off';
    }
    $config->{shared} = 1 if $create || exists($config->{shared});
    return $class->SUPER::check_config($storeid, $config, $create, $skip_schema_check);
}

# Proxmox's dialogs choose qcow2 whenever it is offered. Disks that exist, and those that are asked for as qcow2, do not
# depend on this.
sub get_formats {
    my ($class, $scfg, $storeid) = @_;
    return Trinas::Settings::offered_formats($scfg);
}

# Hooks: called under the lock of storage.cfg.

# folders_of gives the directories that the storage's content needs, from the volume's root.
sub folders_of {
    my ($class, $storeid, $scfg) = @_;

    my $content = $scfg->{content} // $class->plugindata()->{content}->[1]; # Proxmox adds that one later
    my %has = map { m/^(?:vm|ct)-/ ? (images => 1) : ($_ => 1) } grep { $content->{$_} } keys %$content;
    my @types = grep { $has{$_} } sort keys %{ $class->get_vtype_subdirs() };
    my $of = {};
    for my $type (@types) {
        my $folder = Trinas::Volume::in_volume($scfg, $class->get_subdir($scfg, $type));
        $folder =~ s!/+!/!g;
        $folder =~ s!/\z!!;
        die "storage '$storeid' uses directory '$folder' for $of->{$folder} and for $type\n" if $of->{$folder};
        $of->{$folder} = $type;
    }
    return [] if defined($scfg->{'create-subdirs'}) && !$scfg->{'create-subdirs'};
    return [sort keys %$of];
}

# provide has the agent make sure that the volume can be used, on these nodes, within seconds.
sub provide {
    my ($class, $storeid, $scfg, $nodes, $create, $seconds) = @_;

    my $body = {
        nodes => $nodes,
        folders => $class->folders_of($storeid, $scfg),
        create => $create ? JSON::true : JSON::false,
    };
    return Trinas::Agent::need($scfg, 'POST', 'provide', body => $body, limit => $seconds);
}

# A node without the plugin that saves any storage's settings deletes this storage from storage.cfg:
# hence every node has to be ready.
sub on_add_hook {
    my ($class, $storeid, $scfg, %param) = @_;

    Trinas::Settings::check($scfg);
    my $answer = $class->provide($storeid, $scfg, PVE::Cluster::get_nodelist(), 1, $LIMIT->{provide});
    my ($cluster) = ($answer->{cluster} // '') =~ m/\A([A-Za-z0-9-]{1,64})\z/
        or die "the agent does not say which trinas cluster this node belongs to\n";
    $scfg->{'trinas-cluster'} = $cluster;
    # Not a default: storages that are there already go on as they are.
    $scfg->{'trinas-disks'} //= 'nbd';
    return;
}

sub on_update_hook {
    my ($class, $storeid, $update, %param) = @_;

    my $scfg = PVE::Storage::storage_config(PVE::Storage::config(), $storeid);
    return $class->on_update_hook_full($storeid, $scfg, $update, [], \%param);
}

sub on_update_hook_full {
    my ($class, $storeid, $scfg, $update, $delete, $sensitive) = @_;

    Trinas::Settings::check($update);
    my $next = { %$scfg, %$update };
    delete $next->{$_} for @{ $delete // [] };
    my @matter = ('content', 'content-dirs', 'create-subdirs', 'trinas-cluster');
    $class->provide($storeid, $next, [], 0, $LIMIT->{provide}) if grep { exists($update->{$_}) } @matter;
    warn "new mount options hold from the next mount of storage '$storeid' on, on each node\n"
        if ($next->{'trinas-options'} // '') ne ($scfg->{'trinas-options'} // '');
    return;
}

# The volume and its data stay (trinas volume delete removes them). Never dies: also called to clean
# up after an addition that failed.
sub on_delete_hook {
    my ($class, $storeid, $scfg) = @_;

    eval {
        my $path = $scfg->{path};
        Trinas::Mount::unmount($path) if Trinas::Mount::is_mounted($path, $scfg->{'trinas-volume'});
        Trinas::Mount::forget($path);
    };
    warn "the mount of storage '$storeid' stays on this node: $@" if $@;
    return;
}

# Storage

# Dies when this node cannot serve while others may. Proxmox shows the reason, whereas for a result of 0 it says only
# "not online". What the agent refuses is left to activate_storage.
sub check_connection {
    my ($class, $storeid, $scfg) = @_;

    my $got = Trinas::Agent::ask($scfg, 'GET', 'service', limit => $LIMIT->{check});
    return 1 if $got->{code} && $got->{error};
    my $why = $got->{error};
    $why //= $got->{answer}->{reason} // 'this node is cut off' if is_true($got->{answer}->{cut_off});
    return 1 if !defined($why);
    die Trinas::Agent::one_line($why) . "\n";
}

# Who activates a storage looks at its files next, and would hang there without a primary. pvestatd does not, and
# comes again in 10 s.
sub activate_storage {
    my ($class, $storeid, $scfg, $cache) = @_;

    my ($path, $volume) = $scfg->@{ 'path', 'trinas-volume' };
    eval {
        $cache->{mountdata} //= PVE::ProcFSTools::parse_proc_mounts();
        my $service = Trinas::Agent::need($scfg, 'GET', 'service', limit => $LIMIT->{check});
        my $mounted = Trinas::Mount::is_mounted($path, $volume, undef, $cache->{mountdata});
        return if $mounted && is_pvestatd();
        $service = Trinas::Volume::serving($scfg, is_pvestatd() ? 0 : $LIMIT->{primary}) if !is_true($service->{serving});
        Trinas::Volume::warn_of_wait($storeid, $service);
        return if $mounted;

        my ($extra) = Trinas::Settings::mount_options($scfg);
        die "the agent serves no NFS on a loopback address: see nfs.listen in trinas.toml\n"
            if ref($service->{mount}) ne 'HASH';
        delete $cache->{mountdata};
        Trinas::Mount::mount_volume($storeid, $path, $volume, $service->{mount}, $extra);
        eval { $class->provide($storeid, $scfg, [], 0, $LIMIT->{release}) };
        warn "storage '$storeid': cannot create its directories: $@" if $@;
    };
    die "cannot activate storage '$storeid': $@" if $@;
    return 1;
}

sub deactivate_storage {
    my ($class, $storeid, $scfg, $cache) = @_;

    return 1 if !Trinas::Mount::is_mounted($scfg->@{ 'path', 'trinas-volume' });
    my (undef, $lazy) = Trinas::Settings::mount_options($scfg);
    eval { Trinas::Mount::unmount($scfg->{path}, $lazy) };
    die "cannot deactivate storage '$storeid': $@" if $@;
    return 1;
}

# is_pvestatd tells whether this process is the one that looks at every storage in turn: while it waits for one,
# the cluster hears nothing of the others.
sub is_pvestatd { return $0 =~ m!(?:\A|/)pvestatd\b! ? 1 : 0 }

my $numbers = {}; # of each storage's last status

# From the agent, never from the mount. An agent that is late once, or an election, does not make the storage
# look offline to pvestatd; a command has no last numbers, and waits longer.
sub status {
    my ($class, $storeid, $scfg, $cache) = @_;

    $cache->{mountdata} //= PVE::ProcFSTools::parse_proc_mounts();
    my $mounted = Trinas::Mount::is_mounted($scfg->@{ 'path', 'trinas-volume' }, undef, $cache->{mountdata});
    return if !$mounted;

    my $got = Trinas::Agent::ask($scfg, 'GET', 'service', limit => $LIMIT->{ is_pvestatd() ? 'status' : 'check' });
    my $now = clock_gettime(CLOCK_MONOTONIC);
    if (is_true($got->{answer}->{serving})) {
        my $space = $got->{answer}->{space};
        my ($total, $free) = map { number($space->{$_}) } qw(total_bytes free_bytes);
        $numbers->{$storeid} = $total ? { at => $now, all => [$total, $free, $total - $free, 1] } : undef;
    } elsif (is_true($got->{answer}->{cut_off}) || $got->{error} && !$got->{late}) {
        delete $numbers->{$storeid};
    }
    my $last = $numbers->{$storeid};
    return if !$last || $now - $last->{at} > $STATUS_OLD;
    return @{ $last->{all} };
}

sub get_identity {
    my ($class, $scfg, $storeid) = @_;

    my $service = Trinas::Agent::need($scfg, 'GET', 'service', limit => $LIMIT->{check});
    my ($identity) = ("$service->{cluster}/" . number($service->{id})) =~ m!\A([A-Za-z0-9-]+/[0-9]+)\z!
        or die "the agent does not say which volume '$scfg->{'trinas-volume'}' is\n";
    return $identity;
}

# Volumes, which are images, templates and so on in Proxmox's words

sub list_images {
    my ($class, $storeid, $scfg, $vmid, $vollist, $cache) = @_;

    my $formats = join('|', sort keys %{ $class->plugindata()->{format}->[0] });
    my $query = { folder => Trinas::Volume::in_volume($scfg, $class->get_subdir($scfg, 'images')) };
    $query->{vmid} = $vmid if defined($vmid) && !$vollist;
    my $images = Trinas::Agent::need($scfg, 'GET', 'images', query => $query, limit => $LIMIT->{list});
    my $wanted = $vollist ? { map { $_ => 1 } @$vollist } : undef;

    my $res = [];
    for my $image (@$images) {
        # Untaints. Snapshots that are files of their own are part of their image.
        next if $image->{path} !~ m!/(\d+)/([^/\s]+\.($formats))\z!;
        my ($owner, $name, $format) = ($1, $2, $3);
        next if $name =~ m/\Asnap-.*\.qcow2\z/;
        next if !$vollist && defined($vmid) && $owner ne $vmid;

        my $volid = "$storeid:$owner/$name";
        my ($parent) = ($image->{parent} // '') =~ m/\A(\S+)\z/;
        $volid = "$storeid:$1/$2/$owner/$name" if defined($parent) && $parent =~ m!\A\.\./(\d+)/([^/]+\.(?:$formats))\z!;
        next if $wanted && !$wanted->{$volid};

        my $info = {
            volid => $volid,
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
    return $class->SUPER::volume_size_info($scfg, $storeid, $volname, $timeout) if !Trinas::Volume::is_image($vtype);

    my $file = Trinas::Volume::file_of($class, $scfg, $volname, $timeout // $LIMIT->{claim});
    my $size = number($file->{size_bytes});
    return $size if !wantarray;
    my ($parent) = ($file->{parent} // '') =~ m/\A(\S+)\z/;
    return ($size, $format, number($file->{used_bytes}), $parent, number($file->{ctime_sec}));
}

# An image that is activated is written by this node alone, and by those that have it active and are in
# touch (a live migration). Other files, and what is only read, are not recorded.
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

# Proxmox also deactivates what another guest has open. That stays active: the agent sees to it for NBD, and this for the
# mount. Without a primary it stays active too, which is only a warning. A flush that fails is an error, because it must
# keep a container from starting on another node.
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
    # One that is gone is active nowhere.
    warn "$stays: $got->{error}\n" if defined($got->{error}) && !Trinas::Volume::is_missing($got);
    return 1;
}

# Only raw images that a guest may write can be reached over NBD: templates and snapshots are files.
sub qemu_blockdev_options {
    my ($class, $scfg, $storeid, $volname, $machine_version, $options) = @_;

    my $path = Trinas::Snapshots::is_raw($class, $volname) ? recorded($class, $scfg, $volname, $options->{'snapshot-name'}) : undef;
    my $disk = defined($path) ? Trinas::Disk::blockdev($scfg, $storeid, $volname, $path, $options) : undef;
    return $disk // $class->SUPER::qemu_blockdev_options($scfg, $storeid, $volname, $machine_version, $options);
}

# Changes to an image. Where a guest ran last may still have it active, and then nobody else can change
# it: so this node activates it for the change (as_writer).

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;

    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $volname, "cannot make a template of volume '$storeid:$volname'");
        my $base = without_chattr(sub { $class->SUPER::create_base($storeid, $scfg, $volname) });
        return ($base, $base);
    });
}

# The base class would make others too, which nobody could list or use here.
sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $fmt, $name, $size) = @_;

    Trinas::Settings::check_format($storeid, $fmt);
    return $class->SUPER::alloc_image($storeid, $scfg, $vmid, $fmt, $name, $size);
}

sub free_image {
    my ($class, $storeid, $scfg, $volname, $is_base, $format) = @_;

    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $volname, "cannot remove volume '$storeid:$volname'");
        Trinas::Snapshots::forget($class, $scfg, $volname);
        my $free = sub { $class->SUPER::free_image($storeid, $scfg, $volname, $is_base, $format) };
        my $path = Trinas::Volume::path_of($class, $scfg, $volname);
        return (Trinas::TaskLog::tell_of_trash($scfg, "$storeid:$volname", $path, sub { without_chattr($free) }), undef);
    });
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $target_vmid, $target_volname) = @_;

    my ($format) = $volname =~ m/\.([^.]+)\z/;
    die "volume '$storeid:$volname' cannot be called '$target_volname': it is of format $format\n"
        if defined($target_volname) && $target_volname !~ m/\.\Q$format\E\z/;
    return Trinas::Volume::as_writer($class, $scfg, $volname, sub {
        before_unlink($class, $scfg, $volname, "cannot rename volume '$storeid:$volname'");
        my $volid = $class->SUPER::rename_volume($scfg, $storeid, $volname, $target_vmid, $target_volname);
        return ($volid, (PVE::Storage::Plugin::parse_volume_id($volid))[1]);
    });
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running, $snapname) = @_;

    my $resize = sub {
        my ($by_qemu) = @_;
        return $class->SUPER::volume_resize($scfg, $storeid, $volname, $size, $by_qemu, $snapname);
    };
    return Trinas::Volume::as_writer($class, $scfg, $volname, sub { return (scalar($resize->(0)), $volname) }) if !$running;

    # QEMU makes a file larger itself, in Proxmox's next step. Over NBD it can only learn that its disk has grown.
    my $path = Trinas::Volume::path_of($class, $scfg, $volname);
    my $nodes = Trinas::Snapshots::is_raw($class, $volname) ? Trinas::Users::nbd_nodes($scfg, $path, ($class->parse_volname($volname))[2]) : {};
    return $resize->($running) if !%$nodes;
    $resize->(0);
    eval { Trinas::Disk::tell_size($scfg, $path, $nodes) };
    die "volume '$storeid:$volname' has its new size, which the guest sees from its next start on: $@" if $@;
    return;
}

# Functions, no methods

# before_unlink comes before an image is removed or renamed. It dies if QEMU has it open over NBD, which reconnects by that
# name, and lets the last writes of a stopped container arrive.
sub before_unlink {
    my ($class, $scfg, $volname, $cannot) = @_;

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

# recorded gives the path in the volume of an image whose activation is recorded: those that a guest
# may write. Nothing for what is only read.
sub recorded {
    my ($class, $scfg, $volname, $snapname) = @_;

    my ($vtype, $is_base) = ($class->parse_volname($volname))[0, 5];
    return if !Trinas::Volume::is_image($vtype) || $is_base || defined($snapname);
    return Trinas::Volume::path_of($class, $scfg, $volname);
}

1;
