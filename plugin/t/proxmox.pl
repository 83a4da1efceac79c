#!/usr/bin/perl

# proxmox.pl STEP ARGUMENT...: calls the plugin as a command of Proxmox VE does, in the order of qemu-server 9.2.6,
# pve-container 6.1.10 and pve-storage 9.1.7. For the scenario proxmox of test/e2e, which has a real agent and mount.
# A virtual machine is a QEMU without a machine. Its configuration is /tmp/nodes/n3/qemu-server/ID.conf.
# Further steps may follow, each after a "+", since Perl starts slowly on an emulated machine.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use IO::Socket::UNIX;
use JSON;
use Trinas::Qemu;
use Trinas::TestPVE qw($CLASS scfg);

my $run = $Trinas::Users::PID_FILES = '/tmp/qemu-server';
$Trinas::Users::NODES = '/tmp/nodes';
$Trinas::TPM::DIRECTORY = "$FindBin::Bin/../tpm";
$Trinas::Agent::SOCKET = $ENV{TRINAS_SOCKET};
my $scfg = scfg(path => $ENV{TRINAS_MOUNT}, 'trinas-volume' => $ENV{VOLUME}, 'trinas-cluster' => undef, 'trinas-disks' => $ENV{DISKS} // 'nbd');
$scfg->{'trinas-mode'} = $ENV{MODE} // 'file';

sub mon_cmd {
    my ($vmid, @command) = @_;
    my $qemu = bless { dir => '', monitor => IO::Socket::UNIX->new(Peer => "$run/$vmid.qmp") // die "VM $vmid not running\n" }, 'Trinas::Qemu';
    readline($qemu->{monitor});
    $qemu->ask('qmp_capabilities');
    return $qemu->ask(@command);
}
{
    no warnings 'once'; ## no critic (ProhibitNoWarnings)
    *PVE::QemuServer::Monitor::mon_cmd = \&mon_cmd;
}

sub activate { my (@disks) = @_; $CLASS->activate_volume('vms', $scfg, $_) for @disks; return }
sub deactivate { my (@disks) = @_; $CLASS->deactivate_volume('vms', $scfg, $_) for @disks; return }

sub blockdev {
    my ($disk, $index) = @_;
    my $file = $CLASS->qemu_blockdev_options($scfg, 'vms', $disk, '10.0', {});
    $file->{'node-name'} = "e$index";
    $file->{locking} = 'off' if $file->{driver} eq 'file'; # as in Proxmox's QEMU
    return { driver => 'raw', 'node-name' => "d$index", cache => { direct => JSON::true }, file => $file };
}

# launch starts QEMU with these disks, as d0, d1 and so on, all for writing.
sub launch {
    my ($vmid, @disks) = @_;
    my @blockdevs = map { ('-blockdev', encode_json(blockdev($disks[$_], $_))) } 0 .. $#disks;
    system('qemu-system-x86_64', qw(-machine none -nodefaults -display none -daemonize -pidfile), "$run/$vmid.pid",
        '-qmp', "unix:$run/$vmid.qmp,server=on,wait=off", @blockdevs) == 0 or die "start failed\n";
    return;
}

sub quit { my ($vmid) = @_; return Trinas::Qemu::end("$run/$vmid.pid") }

# start_tpm prepares a TPM's state, and starts its emulator. It leaves out the certificates, which need a CA.
sub start_tpm {
    my ($vmid, $disk) = @_;
    activate($disk);
    my $state = 'file://' . $CLASS->map_volume('vms', $scfg, $disk);
    system('swtpm_setup', '--tpmstate', $state, qw(--tpm2 --not-overwrite)) == 0 or die "swtpm_setup failed\n";
    system(qw(swtpm socket --tpm2 --daemon --tpmstate), "backend-uri=$state,mode=0600",
        '--ctrl', "type=unixio,path=$run/$vmid.swtpm", '--pid', "file=$run/$vmid.swtpm.pid") == 0 or die "swtpm failed\n";
    system(qw(swtpm_ioctl -i --unix), "$run/$vmid.swtpm") == 0 or die "the TPM does not accept its state\n";
    return;
}

my %steps = (
    activate => \&activate, # a full clone, an offline migration, a container's start
    deactivate => \&deactivate, # the end of a backup, a container's stop
    start => sub { my ($vmid, @disks) = @_; activate(@disks); launch($vmid, @disks) },
    stop => sub { my ($vmid, @named) = @_; quit($vmid); deactivate(@named) }, # all that its configuration names
    status => sub { # rounds of pvestatd, which waits only 80 ms for the agent, and keeps its last answer
        my ($rounds) = @_;
        local $0 = 'pvestatd';
        local @Trinas::TestPVE::MOUNTS = (["127.0.0.1:/$ENV{VOLUME}", $scfg->{path}, 'nfs']);
        for (1 .. $rounds) {
            $CLASS->activate_storage('vms', $scfg, {});
            print join(' ', $CLASS->status('vms', $scfg, {})), "\n";
            sleep 1;
        }
    },
    'start-tpm' => \&start_tpm,
    'stop-tpm' => sub { my ($vmid, $disk) = @_; quit("$vmid.swtpm"); deactivate($disk) },
    import => sub { my ($vmid, $target, $source) = @_; activate($target); launch($vmid, $target, $source) },
    plug => sub { my ($vmid, $index, $disk) = @_; activate($disk); mon_cmd($vmid, 'blockdev-add', %{ blockdev($disk, $index) }) },
    unplug => sub { my ($vmid, $index) = @_; mon_cmd($vmid, 'blockdev-del', 'node-name' => "d$index") },
    alloc => sub { my ($vmid, $name) = @_; print $CLASS->alloc_image('vms', $scfg, $vmid, 'raw', $name, 4096), "\n" },
    list => sub { my ($vmid) = @_; print sort map { "$_->{volid}\n" } @{ $CLASS->list_images('vms', $scfg, $vmid) } },
    receive => sub { my ($disk) = @_; print $CLASS->volume_import($scfg, 'vms', \*STDIN, $disk, 'raw+size'), "\n" }, # pvesm import
    clone => sub { my ($disk, $vmid, $snap) = @_; print $CLASS->clone_image($scfg, 'vms', $disk, $vmid, $snap), "\n" },
    reassign => sub { my ($disk, $vmid) = @_; print $CLASS->rename_volume($scfg, 'vms', $disk, $vmid), "\n" },
    io => sub {
        my ($vmid, $node, $command) = @_;
        print mon_cmd($vmid, 'human-monitor-command', 'command-line' => qq(qemu-io $node "$command"));
    },
    snapshot => sub { my ($snap, @disks) = @_; $CLASS->volume_snapshot($scfg, 'vms', $_, $snap) for @disks },
    rollback => sub {
        my ($vmid, $snap, @disks) = @_;
        $CLASS->volume_rollback_is_possible($scfg, 'vms', $_, $snap) for @disks;
        if (-e "$run/$vmid.pid") {
            quit($vmid);
            deactivate(@disks);
        }
        print "locked\n";
        for my $disk (@disks) {
            $CLASS->volume_rollback_is_possible($scfg, 'vms', $disk, $snap);
            $CLASS->volume_snapshot_rollback($scfg, 'vms', $disk, $snap);
        }
    },
    resize => sub {
        my ($vmid, $node, $disk, $size) = @_;
        activate($disk);
        $CLASS->volume_resize($scfg, 'vms', $disk, $size, 1);
        mon_cmd($vmid, 'block_resize', 'node-name' => $node, size => int($size));
        print map { $_->{image}->{'virtual-size'} } grep { $_->{'node-name'} eq $node } @{ mon_cmd($vmid, 'query-named-block-nodes') };
    },
    path => sub { my ($snap, $disk) = @_; print scalar($CLASS->path($scfg, $disk, 'vms', $snap)) },
    free => sub { my ($disk) = @_; $CLASS->free_image('vms', $scfg, $disk, ($CLASS->parse_volname($disk))[5]) },
    template => sub { my ($disk) = @_; $CLASS->create_base('vms', $scfg, $disk) },
    delsnapshot => sub { my ($snap, $disk) = @_; $CLASS->volume_snapshot_delete($scfg, 'vms', $disk, $snap) },
);
do {
    my $step = $steps{ shift(@ARGV) // '' } or die 'steps: ' . join(', ', sort keys %steps) . "\n";
    my @arguments;
    push @arguments, shift(@ARGV) while @ARGV && $ARGV[0] ne '+';
    $step->(@arguments);
} while (shift(@ARGV));
