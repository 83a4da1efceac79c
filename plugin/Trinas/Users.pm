package Trinas::Users;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Finds the users of an image. Its activation does not tell: Proxmox activates images that it never
# deactivates, and deactivates those that another guest has open. The agent knows the NBD users on all
# nodes. This module finds the users of the mount without accessing it: virtual machines by their open
# files, and containers by their loop devices.
#
# A user is a hash with the keys text (for messages), guest (the ID of a virtual machine, if known), pid
# or loop, and here (true if it is on this node).

use strict;
use warnings;

use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime sleep);

use Trinas::Agent qw(is_true number);
use Trinas::Disk;
use Trinas::Names;
use Trinas::Volume;

our $PID_FILES = '/var/run/qemu-server';
our $BLOCK_DEVICES = '/sys/block';
our $NODES = '/etc/pve/nodes';

my $LIMIT = $Trinas::Volume::LIMIT;
my $LEVEL = 6; # the level of the agent's API that introduced users

# of_agent returns the agent's answer about an image (agent/image, Use), with users as above. It is empty
# if there is no such image, or the agent is too old.
sub of_agent {
    my ($scfg, $path) = @_;

    my $got = Trinas::Agent::ask($scfg, 'GET', 'users', query => { path => $path }, level => $LEVEL, limit => $LIMIT->{claim});
    die "$got->{error}\n" if defined($got->{error}) && !$got->{old} && !Trinas::Volume::is_missing($got);
    my $use = { users => [] };
    my $answer = $got->{answer} // {};
    $use->{$_} = [map { Trinas::Agent::one_line($_) } @{ $answer->{$_} // [] }] for qw(idle outdated unreachable);
    for my $user (@{ $answer->{users} // [] }) {
        my ($guest, $pid, $here) = (number($user->{guest}), number($user->{pid}), $user->{node} eq $answer->{node});
        if ($here && $guest && !is_true($user->{connected}) && has_detached($scfg, $guest, $path)) {
            Trinas::Agent::need($scfg, 'DELETE', "users/$pid", query => { path => $path }, level => $LEVEL, limit => $LIMIT->{claim});
            next;
        }
        my $text = ($guest ? "VM $guest" : "process $pid ($user->{program})") . " on node $user->{node}";
        push @{ $use->{users} }, { text => Trinas::Agent::one_line($text), guest => $guest, pid => $pid, here => $here };
    }
    return $use;
}

# has_detached tells whether a virtual machine reports that it has no such disk. The agent cannot see that
# while QEMU is not connected.
sub has_detached {
    my ($scfg, $vmid, $path) = @_;

    my $nodes = Trinas::Disk::nodes_of($scfg, $vmid, $path);
    return defined($nodes) && !@$nodes;
}

# nbd_nodes maps each local virtual machine that reaches an image over NBD to its block nodes. The guest
# in the image's name may only be its owner, and is asked only if the agent knows of no user.
sub nbd_nodes {
    my ($scfg, $path, $owner) = @_;

    my $use = eval { of_agent($scfg, $path) } // { users => [] };
    my @guests = map { $_->{here} && $_->{guest} ? $_->{guest} : () } @{ $use->{users} };
    my $nodes = {};
    for my $vmid (@guests ? @guests : $owner) {
        my $names = Trinas::Disk::nodes_of($scfg, $vmid, $path);
        $nodes->{$vmid} = $names if $names && @$names;
    }
    return $nodes;
}

# of_file lists this node's guests that have a file of the mount open.
sub of_file {
    my ($file) = @_;

    my @users = loops_of($file);
    for my $pid_file (entries($PID_FILES, qr/\.pid\z/)) { # also of a guest's TPM and storage daemon
        my ($guest) = $pid_file =~ m!([0-9]+)[^/0-9]*\z! or next;
        my ($pid) = (content($pid_file) // '') =~ m/\A([0-9]+)/ or next;
        next if !grep { (readlink($_) // '') eq $file } entries("/proc/$pid/fd", qr/\A[0-9]/);
        push @users, { text => "VM $guest on this node", guest => $guest, pid => $pid, here => 1 };
    }
    return @users;
}

sub loops_of {
    my ($file) = @_;

    my @loops = grep { (content("$_/loop/backing_file") // '') eq "$file\n" } entries($BLOCK_DEVICES, qr/\Aloop[0-9]+\z/);
    return map { { text => "/dev/$_ on this node", loop => $_, here => 1 } } map { m!([^/]+)\z! } @loops;
}

# await_loops waits up to $seconds until no loop device uses a file. That of a stopped container is
# detached a moment later.
sub await_loops {
    my ($file, $seconds) = @_;

    my $deadline = clock_gettime(CLOCK_MONOTONIC) + $seconds;
    sleep(0.1) while loops_of($file) && clock_gettime(CLOCK_MONOTONIC) < $deadline;
    return;
}

# attached returns the names of a storage's volumes in the text of a guest's configuration, except unused ones.
sub attached {
    my ($config, $storeid) = @_;
    return ($config // '') =~ m/^(?!unused)[a-z]+[0-9]*:\s*(?:\S*,)?(?:file=|volume=)?\Q$storeid\E:([^,\s]+)/mg;
}

# configured_on lists the guests of another node that have a volume attached. Nothing more can be known
# about the users of that node's mount.
sub configured_on {
    my ($node, $volid) = @_;

    my ($storeid, $volname) = split(/:/, $volid, 2);
    my @users;
    for my $file (map { entries("$NODES/$node/$_", qr/\A[0-9]+\.conf\z/) } qw(qemu-server lxc)) {
        my ($current) = split(/^\[/m, content($file) // ''); # snapshots and pending changes follow
        next if !grep { Trinas::Names::file_name($_) eq Trinas::Names::file_name($volname) } attached($current, $storeid);
        my ($guest) = $file =~ m!([0-9]+)\.conf\z!;
        push @users, { text => "guest $guest on node $node", guest => $guest };
    }
    return @users;
}

# lacks_snapshot tells whether a virtual machine of this node is known to have no snapshot of that name.
sub lacks_snapshot {
    my ($vmid, $snap) = @_;

    my ($config) = grep { defined } map { content("$_/qemu-server/$vmid.conf") } entries($NODES, qr/\A[^.]/);
    return defined($config) && $config !~ m/^\[\Q$snap\E\]\s*$/m;
}

# refuse_if_open dies if an image is open over NBD on any node, or may be.
sub refuse_if_open {
    my ($scfg, $path, $cannot) = @_;

    my $use = of_agent($scfg, $path);
    die "$cannot: it is open in " . names(@{ $use->{users} }) . ": stop that, or detach the disk\n" if @{ $use->{users} };
    refuse_if_unreachable($use, $cannot);
    return;
}

sub refuse_if_unreachable {
    my ($use, $cannot) = @_;

    my ($node) = @{ $use->{unreachable} } or return;
    die "$cannot: it is active on node $node, which does not answer: see trinas status, and try again in 10 s\n";
}

# refuse_rollback dies if something prevents rolling an image back to $snap. Proxmox asks while the guest
# still runs, and does not say which guest it is. So a single user on this node is assumed to be that
# guest, unless it has no such snapshot.
sub refuse_rollback {
    my ($scfg, $volid, $path, $snap) = @_;

    my $cannot = "cannot roll back volume '$volid'";
    my $use = of_agent($scfg, $path);
    my @users = (@{ $use->{users} }, of_file("$scfg->{path}/$path"));
    my @others = grep { !$_->{here} || $_->{guest} && lacks_snapshot($_->{guest}, $snap) } @users;
    my %distinct = map { ($_->{guest} || $_->{text}) => 1 } @users;
    @others = @users if !@others && keys(%distinct) > 1;
    die "$cannot: it is open in " . names(@others) . ": stop that, or detach the disk\n" if @others;
    refuse_if_unreachable($use, $cannot);

    my $clear = "run trinas image deactivate $scfg->{'trinas-volume'} $path";
    for my $node (@{ $use->{idle} }) {
        my @guests = configured_on($node, $volid) or next;
        die "$cannot: it is active for " . names(@guests) . ": stop that guest; if it is stopped, $clear there\n";
    }
    my ($old) = @{ $use->{outdated} } or return;
    die "$cannot: it is active on node $old, and not all agents are upgraded yet: if no guest uses it there, $clear there\n";
}

# names lists users in a sentence.
sub names {
    my (@users) = @_;

    my %seen;
    return join(', ', grep { !$seen{$_}++ } map { $_->{text} } @users);
}

# entries returns the paths of a directory's entries whose names match, or nothing if it cannot be read.
sub entries {
    my ($folder, $pattern) = @_;

    opendir(my $dh, $folder) or return;
    my @names = sort grep { m/$pattern/ } readdir($dh);
    closedir($dh);
    return map { "$folder/$_" } @names;
}

# content returns the content of a small file, or undef if it cannot be read.
sub content {
    my ($file) = @_;

    open(my $fh, '<', $file) or return undef; ## no critic (ProhibitExplicitReturnUndef)
    local $/ = undef;
    my $text = readline($fh);
    close($fh);
    return $text;
}

1;
