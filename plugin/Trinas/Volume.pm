package Trinas::Volume;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Asks the agent about a storage's volume: whether it is available through this node, a file's attributes,
# and which nodes may write an image. Only flush accesses the mount.

use strict;
use warnings;

use JSON;

use Trinas::Agent qw(is_true);
use Trinas::Cache;

# Timeouts, in seconds. The agent answers "service" within 0.05 s.
our $LIMIT = {
    status => 0.08, # of pvestatd
    check => 1,
    remark => 2, # for requests that only add a line to a task's log
    primary => 15, # to wait for a primary; a node that is cut off reports that after 10 s
    activate => 40,
    release => 5,
    claim => 10,
    disk => 5,
    loop => 3, # for the loop device of a stopped container to be detached
    flush => 30,
    list => 20,
    provide => 25,
};

# serving waits until the volume is available through this node, and otherwise dies with the reason.
sub serving {
    my ($scfg, $seconds) = @_;

    my $service =
        Trinas::Agent::need($scfg, 'GET', 'service', query => { wait_sec => $seconds }, limit => $seconds + $LIMIT->{check});
    return $service if is_true($service->{serving});
    my $why = Trinas::Agent::one_line($service->{reason} // 'the volume cannot be used through this node');
    die "$why: see trinas status\n";
}

# warn_of_wait tells the task's log if this node's requests are not served although the volume has a primary.
sub warn_of_wait {
    my ($storeid, $service) = @_;

    return if ref($service->{wait}) ne 'HASH';
    my $why = Trinas::Agent::one_line($service->{wait}->{reason} // 'the cause is unknown');
    warn "storage '$storeid': requests on this node are not served: $why: see trinas health\n";
    return;
}

# in_volume turns a path below the mount into one from the volume's root.
sub in_volume {
    my ($scfg, $path) = @_;

    die "'$path' is not below '$scfg->{path}'\n" if index($path, "$scfg->{path}/") != 0;
    return substr($path, length($scfg->{path}) + 1);
}

# path_of returns the path of a Proxmox volume, or of its snapshot, relative to the trinas volume's root.
sub path_of {
    my ($class, $scfg, $volname, $snapname) = @_;

    my ($path) = $class->filesystem_path($scfg, $volname, $snapname);
    return in_volume($scfg, $path);
}

# file_of returns a file's attributes from the agent, and dies if the file does not exist.
sub file_of {
    my ($class, $scfg, $volname, $seconds, $snapname) = @_;

    my $query = { path => path_of($class, $scfg, $volname, $snapname) };
    return Trinas::Agent::need($scfg, 'GET', 'file', query => $query, limit => $seconds);
}

# flush writes back this node's cached data of a file, given by its path in the volume.
sub flush {
    my ($scfg, $path) = @_;
    return Trinas::Cache::flush("$scfg->{path}/$path", $LIMIT->{flush});
}

# is_image tells whether a content type is a guest's disk, which only one node may write. Proxmox calls
# these images, and from API 17 on also vm-vol, vm-state and ct-vol. An unknown type counts as one,
# because without fencing two nodes could write it.
my %FILES = map { $_ => 1 } qw(iso vztmpl backup snippets import);

sub is_image {
    my ($vtype) = @_;
    return !$FILES{$vtype};
}

# change activates or deactivates an image, including the snapshot files of a qcow2 chain. It returns the
# result of Trinas::Agent::ask.
sub change {
    my ($scfg, $what, $path, $limit) = @_;

    my $body = {
        path => $path,
        wait_sec => $limit > 2 ? $limit - 1 : 1, # so that the agent can still tell why
        chain => $scfg->{'snapshot-as-volume-chain'} ? JSON::true : JSON::false,
    };
    # qemu-server's vm_start_nolock sets this only for the target of a live migration.
    my $query = { migrated_from => $ENV{PVE_MIGRATED_FROM} || undef };
    # PVE::RESTEnvironment::fork_worker names its process "task UPID:NODE:PID:START:TIME:TYPE:ID:USER:".
    ($query->{task}) = $0 =~ m/\Atask UPID:(?:[^:]+:){4}([a-z]+):/;
    return Trinas::Agent::ask($scfg, 'POST', $what, body => $body, query => $query, limit => $limit);
}

# as_writer activates an image on this node, runs $code, and restores the previous activation. $code
# changes the image, and returns its result and the image's new volume name (undef if it was removed).
sub as_writer {
    my ($class, $scfg, $volname, $code) = @_;

    my ($vtype) = $class->parse_volname($volname);
    return ($code->())[0] if !is_image($vtype);

    my $got = change($scfg, 'activate', path_of($class, $scfg, $volname), $LIMIT->{claim});
    # If the image is missing, $code has the better message.
    die "cannot change volume '$volname': $got->{error}\n" if defined($got->{error}) && !is_missing($got);
    my $was_active = !defined($got->{error}) && is_true($got->{answer}->{was_active});

    my ($res, $now) = eval { $code->() };
    my $err = $@;
    $now = $volname if $err;
    if (defined($now)) {
        # A snapshot may have given an active image a new file. The file may also be missing: when the
        # oldest snapshot of a running guest is deleted, its file takes the image's place in the next
        # step.
        my $after = change($scfg, $was_active ? 'activate' : 'deactivate', path_of($class, $scfg, $now), $LIMIT->{claim});
        warn "volume '$now': $after->{error}\n" if defined($after->{error}) && !is_missing($after) && !$err;
    }
    die $err if $err;
    return $res;
}

# is_missing tells whether the agent's answer is that there is no such image.
sub is_missing {
    my ($got) = @_;
    return ($got->{code} // 0) == 404;
}

1;
