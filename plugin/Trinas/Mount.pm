package Trinas::Mount;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Mounts a volume from this node's agent, and unmounts it. Each mount is a transient systemd unit, outside
# the caller's control group. So a restart of pvestatd does not kill a mount in progress, and a restart of
# the agent does not affect it. The unit is ordered after trinas.service, so that it stops before the
# agent at shutdown.
#
# The kernel's mount table tells what is mounted. The mounted directory is never accessed, because that
# would block while the volume has no primary.

use strict;
use warnings;

use File::Path;
use PVE::ProcFSTools;
use PVE::Tools;

my $MOUNT_SECONDS = 15; # after this, systemd kills a hung mount.nfs
my $COMMAND_SECONDS = 20; # of any command run here
my $LOCK_SECONDS = 30;

our $LOCK_DIR = '/run/lock';

# source returns the source and the file system type of the mount at a path, or nothing.
sub source {
    my ($path, $mounts) = @_;

    $mounts //= PVE::ProcFSTools::parse_proc_mounts();
    my @at = grep { $_->[1] eq $path } @$mounts;
    return @at ? ($at[-1]->[0], $at[-1]->[2]) : ();
}

# is_mounted tells whether the volume is mounted at a path, and dies if something else is. $source is the
# source that the agent names. If it is undef, any loopback mount of the volume's name matches.
sub is_mounted {
    my ($path, $volume, $source, $mounts) = @_;

    my ($what, $type) = source($path, $mounts) or return 0;
    my $wanted = defined($source) ? qr/\Q$source\E/ : qr/(?:127\.[0-9.]+|\[::1\]):\/\Q$volume\E/;
    return 1 if $type =~ m/^nfs/ && $what =~ m/\A$wanted\/?\z/;
    die "something else is mounted at '$path': $what\n";
}

# mount_volume mounts the volume, unless another process has done so meanwhile. $mount has the source and
# the options from the agent. $extra has options that take precedence (Trinas::Settings::mount_options).
sub mount_volume {
    my ($storeid, $path, $volume, $mount, $extra) = @_;

    my ($source) = ($mount->{source} // '') =~ m!\A((?:[0-9.]+|\[[0-9a-f:]+\]):/[A-Za-z0-9._-]+)\z!
        or die "the agent's word for where to mount from cannot be used\n";
    my ($options) = ($mount->{options} // '') =~ m/\A([A-Za-z0-9=,._-]+)\z/
        or die "the agent's mount options cannot be used\n";
    my @options = grep { my ($name) = split(/=/, $_); !exists($extra->{$name}) } split(/,/, $options);
    $options = join(',', @options, map { $extra->{$_} } sort keys %$extra);

    my $work = sub {
        return if is_mounted($path, $volume, $source);
        prepare($path);
        PVE::Tools::run_command(
            [
                '/usr/bin/systemd-mount', '--quiet', '--collect', '--type=nfs', "--options=$options",
                "--description=trinas volume $volume", '--property=After=trinas.service',
                "--property=TimeoutSec=$MOUNT_SECONDS", $source, $path,
            ],
            timeout => $COMMAND_SECONDS,
            errmsg => "mount $source at '$path' (see systemctl status '$path')",
        );
        die "mount $source at '$path': it is not there (see systemctl status '$path')\n"
            if !is_mounted($path, $volume, $source);
        return;
    };
    PVE::Tools::lock_file("$LOCK_DIR/trinas-mount-$storeid.lock", $LOCK_SECONDS, $work);
    die $@ if $@; # lock_file reports errors in $@
    return;
}

# prepare creates the mount point and makes it immutable, so that nothing is written to the node's own
# disk while the volume is not mounted.
sub prepare {
    my ($path) = @_;

    if (!-d $path) {
        File::Path::make_path($path);
    } elsif (opendir(my $dir, $path)) {
        warn "'$path' is not empty: what is in it is hidden by the mount\n"
            if grep { $_ ne '.' && $_ ne '..' } readdir($dir);
        closedir($dir);
    }
    eval { set_immutable($path, '+i') };
    warn "directory '$path' under the mount can be written to, on this node's disk: $@" if $@;
    return;
}

sub set_immutable {
    my ($path, $how) = @_;

    PVE::Tools::run_command(['/usr/bin/chattr', $how, $path], timeout => $COMMAND_SECONDS, errmsg => 'chattr');
    return;
}

# unmount unmounts a path. Unless $lazy is set, it fails while the volume is in use on this node.
sub unmount {
    my ($path, $lazy) = @_;

    # umount can hang in the kernel. If systemd runs it, that happens outside this process.
    my $command = $lazy ? ['/usr/bin/umount', '-l', '-c', $path] : ['/usr/bin/systemctl', 'stop', $path];
    PVE::Tools::run_command($command, timeout => $COMMAND_SECONDS, errmsg => "unmount '$path'");
    return;
}

# forget removes an unused mount point.
sub forget {
    my ($path) = @_;

    return if !-d $path;
    set_immutable($path, '-i');
    rmdir($path);
    return;
}

1;
