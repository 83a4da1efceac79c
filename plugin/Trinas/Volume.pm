package Trinas::Volume;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Asks the agent about a storage's volume: whether it can be used through this node, what is known of a file,
# and who may write an image. Only flush looks at the mount.

use strict;
use warnings;

use JSON;

use Trinas::Agent qw(is_true);
use Trinas::Cache;

# Time limits, in seconds. The agent answers "service" within 0.05.
our $LIMIT = {
    status => 0.08, # of pvestatd
    check => 1,
    remark => 2, # for what only adds a line to a task's log
    primary => 15, # for the volume to have one, before the storage is used; a node that is cut off says so after 10
    activate => 40,
    release => 5,
    claim => 10,
    disk => 5,
    loop => 3, # for the loop device of a stopped container to go
    flush => 30,
    list => 20,
    provide => 25,
};

# serving waits until the volume can be used through this node; dies with the reason when it cannot.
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

# path_of gives where the file of a volume of Proxmox's is, or of a snapshot of it, from the trinas volume's root.
sub path_of {
    my ($class, $scfg, $volname, $snapname) = @_;

    my ($path) = $class->filesystem_path($scfg, $volname, $snapname);
    return in_volume($scfg, $path);
}

# file_of gives what the agent knows of a file; dies when there is none.
sub file_of {
    my ($class, $scfg, $volname, $seconds, $snapname) = @_;

    my $query = { path => path_of($class, $scfg, $volname, $snapname) };
    return Trinas::Agent::need($scfg, 'GET', 'file', query => $query, limit => $seconds);
}

# flush has this node's kernel send what it has cached of the file at a path of the volume.
sub flush {
    my ($scfg, $path) = @_;
    return Trinas::Cache::flush("$scfg->{path}/$path", $LIMIT->{flush});
}

# is_image tells whether volumes of a type are a guest's, which one node writes while others may not. Proxmox
# calls them images, from API 17 on also vm-vol, vm-state and ct-vol. A type that is not known yet is taken for
# one: without a fence two nodes could write it.
my %FILES = map { $_ => 1 } qw(iso vztmpl backup snippets import);

sub is_image {
    my ($vtype) = @_;
    return !$FILES{$vtype};
}

# change activates or deactivates an image, with its snapshots where these are files of their own. The
# answer is as Trinas::Agent::ask gives it.
sub change {
    my ($scfg, $what, $path, $limit) = @_;

    my $body = {
        path => $path,
        wait_sec => $limit > 2 ? $limit - 1 : 1, # so that the agent can still tell why
        chain => $scfg->{'snapshot-as-volume-chain'} ? JSON::true : JSON::false,
    };
    return Trinas::Agent::ask($scfg, 'POST', $what, body => $body, limit => $limit);
}

# as_writer runs $code, which changes the image and gives its result and the volume name that the image
# has then (undef: none), while this node has the image active; afterwards it is as it was before.
sub as_writer {
    my ($class, $scfg, $volname, $code) = @_;

    my ($vtype) = $class->parse_volname($volname);
    return ($code->())[0] if !is_image($vtype);

    my $got = change($scfg, 'activate', path_of($class, $scfg, $volname), $LIMIT->{claim});
    # Not found: $code knows best what to say.
    die "cannot change volume '$volname': $got->{error}\n" if defined($got->{error}) && !is_missing($got);
    my $was_active = !defined($got->{error}) && is_true($got->{answer}->{was_active});

    my ($res, $now) = eval { $code->() };
    my $err = $@;
    $now = $volname if $err;
    if (defined($now)) {
        # A snapshot may have given an image that is active a new file. Or there is none: when the oldest
        # snapshot of a running guest is deleted, its file takes the image's place in the next step.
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
