package Trinas::Qemu;

# A real QEMU without a machine, for tests: its monitor is what Proxmox's PVE::QemuServer::Monitor asks. And an NBD server
# for it, qemu-nbd, in the agent's place.

use strict;
use warnings;

use File::Path;
use File::Temp qw(tempdir);
use IO::Socket::UNIX;
use JSON;
use Time::HiRes qw(sleep);

# require_programs dies unless QEMU is installed, so that its tests are never skipped silently.
sub require_programs {
    for my $program (qw(qemu-system-x86_64 qemu-nbd qemu-img)) {
        die "$program is not installed: run make deps\n" if !grep { -x "$_/$program" } split(/:/, $ENV{PATH});
    }
    return;
}

my %started; # by folder: the process whose it is

# new knows a raw image, and under which name to serve it.
sub new {
    my ($class, $image, $export) = @_;

    my $dir = tempdir(); # has the files that name the processes, so stop removes it
    $started{$dir} = $$;
    return bless { image => $image, export => $export, dir => $dir, socket => "$dir/nbd.sock" }, $class;
}

# serve starts the NBD server, or another in its place: connections end, and the image's size is looked at anew. Like
# the agent it keeps nobody from changing the file.
sub serve {
    my ($self) = @_;

    end($self->{dir} . '/nbd.pid');
    system('qemu-nbd', '--fork', '--persistent', "--pid-file=$self->{dir}/nbd.pid", "--socket=$self->{socket}", "--export-name=$self->{export}",
        '--image-opts', "driver=raw,file.driver=file,file.locking=off,file.filename=$self->{image}") == 0 or die "qemu-nbd: $?";
    return;
}

# start runs QEMU with a disk as Proxmox builds it around a storage's options.
sub start {
    my ($self, $options) = @_;

    my %all = (discard => 'unmap', 'detect-zeroes' => 'unmap', 'read-only' => JSON::false);
    my %cache = (cache => { direct => JSON::true, 'no-flush' => JSON::false });
    my $file = { %$options, %all, %cache, 'node-name' => 'e1' };
    my $disk = { driver => 'throttle', 'throttle-group' => 't', 'node-name' => 'drive-scsi0', %all,
        file => { driver => 'raw', 'node-name' => 'f1', file => $file, %all, %cache } };
    system('qemu-system-x86_64', '-machine', 'none', '-nodefaults', '-display', 'none', '-daemonize', '-pidfile', "$self->{dir}/qemu.pid",
        '-object', 'throttle-group,id=t', '-blockdev', encode_json($disk), '-qmp', "unix:$self->{dir}/qmp.sock,server=on,wait=off") == 0
        or die "qemu: $?";
    $self->{monitor} = IO::Socket::UNIX->new(Peer => "$self->{dir}/qmp.sock") or die "monitor: $!";
    readline($self->{monitor});
    $self->ask('qmp_capabilities');
    return;
}

# ask is a command to the monitor. Dies with what QEMU says against it.
sub ask {
    my ($self, $execute, %arguments) = @_;

    delete $arguments{timeout}; # Proxmox's own
    my $monitor = $self->{monitor};
    syswrite($monitor, encode_json({ execute => $execute, arguments => \%arguments }) . "\n");
    while (defined(my $line = readline($monitor))) {
        my $answer = decode_json($line);
        die "$answer->{error}->{desc}\n" if $answer->{error};
        return $answer->{return} if exists($answer->{return});
    }
    die "QEMU has ended\n";
}

# end ends the process that a file names, and waits for it.
sub end {
    my ($file) = @_;

    open(my $fh, '<', $file) or return;
    my ($pid) = readline($fh) =~ m/(\d+)/;
    close($fh);
    unlink($file);
    kill('KILL', $pid); # asked to end, QEMU would wait for its disk
    for (1 .. 500) {
        return if !readlink("/proc/$pid/exe"); # also when nobody has looked at how it ended
        sleep(0.02);
    }
    die "process $pid does not end\n";
}

# stop ends what was started, but for a fork.
sub stop {
    my ($dir) = @_;

    return if ($started{$dir} // 0) != $$;
    delete $started{$dir};
    end("$dir/$_.pid") for qw(qemu nbd);
    File::Path::remove_tree($dir);
    return;
}

sub DESTROY {
    my ($self) = @_;
    local ($?, $!);
    stop($self->{dir});
    return;
}

END { # also of a test that dies
    local $?;
    stop($_) for keys %started;
}

1;
