package PVE::Storage::Custom::TrinasPlugin;

# SPDX-License-Identifier: MIT OR Apache-2.0

# The storage type "trinas" of Proxmox VE: a volume of the trinas agent that runs on every node. To
# Proxmox it is a shared directory, mounted from the node's own agent over NFS on loopback. The plugin
# asks the agent and translates. It decides nothing, and caches only the sizes from the last status. Every
# request has a timeout.
#
# The methods are in the order of PVE::Storage::Plugin. The others are inherited through Trinas::Images,
# Trinas::Transfer, Trinas::Snapshots and Trinas::Directory.

use strict;
use warnings;

use JSON;
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime);

use PVE::Cluster;
use PVE::ProcFSTools;

use Trinas::Agent qw(is_true number);
use Trinas::Aliases;
use Trinas::Images;
use Trinas::Mount;
use Trinas::Names;
use Trinas::Settings;
use Trinas::Volume;

use base qw(Trinas::Images);

my $LIMIT = $Trinas::Volume::LIMIT;
my $BLOCK_LEVEL = 17; # the level of the agent's API that introduced block names
my $STATUS_OLD = 60; # seconds for which cached sizes are used if the agent does not answer in time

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

# A plugin whose version is between APIVER - APIAGE and APIVER works unchanged. Proxmox still warns at
# every command if it is below APIVER, and does not otherwise use the number. So api returns the running
# version if the plugin is compatible with it, and otherwise one that Proxmox refuses.
sub api {
    my ($version, $age) = (PVE::Storage::APIVER(), PVE::Storage::APIAGE());
    return $version >= $OLDEST_API && $version - $age <= $NEWEST_API ? $version : $NEWEST_API;
}

# Configuration

sub type {
    return 'trinas';
}

# isolate-properties is not set. Our property names are unique anyway, and Proxmox does not load a plugin
# that sets it and fails its checks.
sub plugindata {
    my $known = PVE::Storage::Plugin->get_vtype_subdirs();
    my @types = grep { exists($known->{$_}) } qw(images rootdir vztmpl iso backup snippets import);
    push @types, qw(vm-vol vm-state ct-vol) if PVE::Storage::APIVER() >= 17; # subtypes of images and rootdir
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

# Proxmox loads no storage at all if an option has no property, so list only those that this version
# knows.
sub options {
    my ($class) = @_;

    my $known = { %{ $class->private()->{propertyList} }, %{ $class->properties() } };
    my $options = Trinas::Settings::options();
    return { map { $_ => $options->{$_} } grep { $known->{$_} } keys %$options };
}

# Proxmox also calls this, with $create, for every entry when it reads storage.cfg. It must not die then,
# because an unreadable entry affects other storages.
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

# Proxmox's dialogs choose qcow2 whenever it is offered. This does not affect existing disks, or those
# that are explicitly requested as qcow2.
sub get_formats {
    my ($class, $scfg, $storeid) = @_;
    return Trinas::Settings::offered_formats($scfg);
}

# Hooks: called under the lock of storage.cfg.

# folders_of returns the directories that the storage's content needs, relative to the volume's root.
sub folders_of {
    my ($class, $storeid, $scfg) = @_;

    my $content = $scfg->{content} // $class->plugindata()->{content}->[1]; # Proxmox adds the default later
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
    warn "removed disks of storage '$storeid' skip the trash, because content-dirs puts them outside 'images': "
        . "leave 'images=' out of that option\n"
        if grep { $of->{$_} eq 'images' && !m!\Aimages(?:/|\z)! } keys %$of;
    return [] if defined($scfg->{'create-subdirs'}) && !$scfg->{'create-subdirs'};
    return [sort keys %$of];
}

# provide asks the agent to make the volume usable on the given nodes, within $seconds.
sub provide {
    my ($class, $storeid, $scfg, $nodes, $create, $seconds) = @_;

    my $body = {
        nodes => $nodes,
        folders => $class->folders_of($storeid, $scfg),
        create => $create ? JSON::true : JSON::false,
    };
    my $level;
    ($body->{block_names}, $level) = (JSON::true, $BLOCK_LEVEL) if @$nodes && Trinas::Names::is_block_mode($scfg);
    return Trinas::Agent::need($scfg, 'POST', 'provide', body => $body, level => $level, limit => $seconds);
}

# Every node has to be ready: a node without the plugin deletes this storage from storage.cfg when it
# saves the settings of any storage. An older plugin drops trinas-mode then, and finds no disk by its
# block name.
sub on_add_hook {
    my ($class, $storeid, $scfg, %param) = @_;

    Trinas::Settings::check($scfg);
    Trinas::Aliases::check_siblings($class, $storeid, $scfg, PVE::Storage::config()->{ids});
    Trinas::Aliases::check_mode($storeid, $scfg);
    my $answer = $class->provide($storeid, $scfg, PVE::Cluster::get_nodelist(), 1, $LIMIT->{provide});
    my ($cluster) = ($answer->{cluster} // '') =~ m/\A([A-Za-z0-9-]{1,64})\z/
        or die "the agent does not say which trinas cluster this node belongs to\n";
    $scfg->{'trinas-cluster'} = $cluster;
    # This is not the property's default, so that existing storages keep their behaviour.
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
    Trinas::Aliases::check_siblings($class, $storeid, $next, PVE::Storage::config()->{ids}) if exists($update->{content});
    my @matter = ('content', 'content-dirs', 'create-subdirs', 'trinas-cluster');
    $class->provide($storeid, $next, [], 0, $LIMIT->{provide}) if grep { exists($update->{$_}) } @matter;
    warn "new mount options hold from the next mount of storage '$storeid' on, on each node\n"
        if ($next->{'trinas-options'} // '') ne ($scfg->{'trinas-options'} // '');
    return;
}

# The volume and its data stay (trinas volume delete removes them). This never dies, because Proxmox also
# calls it to clean up after a failed addition.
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

# Dies if this node cannot serve the volume while others may. Proxmox shows the reason, whereas for a
# result of 0 it says only "not online". An error from the agent is left to activate_storage.
sub check_connection {
    my ($class, $storeid, $scfg) = @_;

    my $got = Trinas::Agent::ask($scfg, 'GET', 'service', limit => $LIMIT->{check});
    return 1 if $got->{code} && $got->{error};
    my $why = $got->{error};
    $why //= $got->{answer}->{reason} // 'this node is cut off' if is_true($got->{answer}->{cut_off});
    return 1 if !defined($why);
    die Trinas::Agent::one_line($why) . "\n";
}

# A caller that activates a storage accesses its files next, and would hang without a primary. So this
# waits for one, except in pvestatd, which accesses no files and calls again after 10 s.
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

# is_pvestatd tells whether this process is the daemon that polls all storages in turn. While it waits for
# one, the cluster gets no status of the others.
sub is_pvestatd { return $0 =~ m!(?:\A|/)pvestatd\b! ? 1 : 0 }

my $numbers = {}; # the sizes from each storage's last status

# The sizes come from the agent, never from the mount. Because they are cached, one late answer or an
# election does not make the storage look offline to pvestatd. Other callers have no cache, and wait
# longer.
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

1;
