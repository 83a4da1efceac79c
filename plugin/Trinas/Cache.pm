package Trinas::Cache;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Flushes what this node's kernel has cached of a file. A loop device leaves its last writes there when a container
# stops, and the kernel sends them up to half a minute later: after a rollback, or after the start on another node.

use strict;
use warnings;

use Errno qw(EINTR ENOENT);
use Fcntl qw(O_RDONLY);
use IO::Handle;
use POSIX ();
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime);

# flush returns when the volume has all that was written to a file, or there is no such file. It dies with the cause
# otherwise, after $seconds at the latest. Only another process touches the file, because that may hang in the kernel.
sub flush {
    my ($file, $seconds) = @_;

    pipe(my $from_worker, my $to_parent) or die "cannot flush '$file': pipe: $!\n";
    my $middle = fork() // die "cannot flush '$file': fork: $!\n";
    if (!$middle) { # ends at once, so that nobody has to wait for the worker's end
        my $worker = fork();
        syswrite($to_parent, "fork: $!\n") if !defined($worker);
        eval { work($file, $seconds, $to_parent) } if defined($worker) && !$worker;
        POSIX::_exit(0);
    }
    close($to_parent);
    {
        local $?;
        waitpid($middle, 0);
    }
    my $outcome = read_line($from_worker, $seconds);
    return if $outcome eq "ok\n";
    chomp($outcome);
    die "cannot flush '$file': " . ($outcome || "it takes more than $seconds s") . ": see trinas status, then try again\n";
}

# work is the worker. It lets go of all that it has inherited, such as Proxmox's locks and the output of its task.
sub work {
    my ($file, $seconds, $to_parent) = @_;

    local $SIG{ALRM} = 'DEFAULT'; # fatal, which ends a wait for NFS
    alarm($seconds + 1);
    opendir(my $fds, '/proc/self/fd') or return syswrite($to_parent, "/proc/self/fd: $!\n");
    my @inherited = map { m/\A(\d+)\z/ ? $1 : () } readdir($fds);
    closedir($fds);
    POSIX::close($_) for grep { $_ != fileno($to_parent) } @inherited;

    sysopen(my $fh, $file, O_RDONLY) or return syswrite($to_parent, $! == ENOENT ? "ok\n" : "$!\n");
    # The first may report the failure of an earlier write, whose data the kernel has dropped.
    return syswrite($to_parent, $fh->sync() || $fh->sync() ? "ok\n" : "$!\n");
}

# read_line gives the worker's one line, or '' if none comes in time.
sub read_line {
    my ($pipe, $seconds) = @_;

    my $deadline = clock_gettime(CLOCK_MONOTONIC) + $seconds;
    while ((my $left = $deadline - clock_gettime(CLOCK_MONOTONIC)) > 0) {
        my $bits = '';
        vec($bits, fileno($pipe), 1) = 1;
        my $ready = select($bits, undef, undef, $left);
        next if $ready == 0 || $ready < 0 && $! == EINTR;
        my $line;
        return sysread($pipe, $line, 1024) ? $line : "the process that flushes has ended\n";
    }
    return '';
}

1;
