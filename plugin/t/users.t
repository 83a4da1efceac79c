#!/usr/bin/perl

# Goal: what keeps an image from being rolled back or removed is said before anything changes, and nothing else does. A flush
# cannot hang its caller. Method: an agent that tells of users, and guests' configurations as files; the scenario proxmox of
# test/e2e has real ones.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Temp qw(tempdir);
use JSON;
use POSIX ();
use Test::More;
use Trinas::FakeAgent;
use Trinas::FakeVolume;
use Trinas::TestPVE qw($CLASS scfg warnings_of);

my ($disk, $path) = ('100/vm-100-disk-0.raw', 'images/100/vm-100-disk-0.raw');
my $scfg = scfg();
Trinas::FakeVolume::put("$scfg->{path}/$path", 'x');
($Trinas::Users::NODES, $Trinas::Users::PID_FILES, $Trinas::Users::BLOCK_DEVICES) = map { tempdir(CLEANUP => 1) } 1 .. 3;

sub dies {
    my ($code) = @_;
    return eval { $code->(); 1 } ? '' : $@;
}

# agent answers so about the image's users.
sub agent {
    my ($use, %opt) = @_;
    return Trinas::FakeAgent->new(%opt, answer => sub {
        my (undef, $url) = @_;
        return (200, { node => 'n1', %$use }) if $url =~ m!/users\?!;
        return (200, [{ name => 's1' }]) if $url =~ m!/snapshots\?!;
        return (200, { serving => JSON::true, socket => '/s', export => 'e' });
    })->use_it();
}

sub vm { my ($guest, $node) = @_; return { node => $node, guest => $guest, pid => 1000 + $guest, program => 'kvm', connected => JSON::true } }

my %configs = (
    'n1/qemu-server/100' => "scsi0: vms:$disk\n\n[s1]\nscsi0: vms:$disk\n",
    'n1/qemu-server/101' => "scsi0: vms:$disk\n",
    'n1/qemu-server/102' => "scsi0: vms:$disk\n\n[s1]\n",
    'n2/qemu-server/200' => "unused0: vms:$disk\nscsi0: vms:${disk}2\n\n[old]\nscsi0: vms:$disk\n",
    'n3/lxc/300' => "mp0: vms:$disk,mp=/data\n",
);
Trinas::FakeVolume::put("$Trinas::Users::NODES/$_.conf", $configs{$_}) for keys %configs;

for my $case (
    ['nobody', {}, qr/\A\z/],
    ['the guest itself', { users => [vm(100, 'n1')] }, qr/\A\z/],
    ['a stale activation', { idle => ['n2'] }, qr/\A\z/],
    ['another guest here', { users => [vm(101, 'n1')] }, qr/open in VM 101 on node n1: stop that/],
    ['two guests here', { users => [vm(100, 'n1'), vm(102, 'n1')] }, qr/open in VM 100 on node n1, VM 102 on node n1/],
    ['a guest elsewhere', { users => [vm(100, 'n1'), vm(200, 'n2')] }, qr/open in VM 200 on node n2: stop that/],
    ['a container elsewhere', { idle => ['n2', 'n3'] }, qr/active for guest 300 on node n3: .*trinas image deactivate vms $path/],
    ['a node that does not answer', { unreachable => ['n2'] }, qr/node n2, which does not answer/],
    ['an older node', { outdated => ['n2'] }, qr/node n2, and not all agents are upgraded/],
) {
    my ($what, $use, $want) = @$case;
    my $agent = agent($use);
    like(dies(sub { $CLASS->volume_rollback_is_possible($scfg, 'vms', $disk, 's1') }), $want, "rollback: $what");
}

{
    my $agent = agent({ users => [vm(101, 'n2')] });
    like(dies(sub { $CLASS->free_image('vms', $scfg, $disk) }), qr/\Acannot remove volume 'vms:$disk': it is open in VM 101 on node n2/, 'removal');
    is_deeply([grep { m/^DELETE/ } @{ $agent->asked() }], [], '... and its snapshots stay');
    like(dies(sub { $CLASS->rename_volume($scfg, 'vms', $disk, 101, 'vm-101-disk-0.raw') }), qr/\Acannot rename .* VM 101/, 'rename');
    like(dies(sub { $CLASS->create_base('vms', $scfg, $disk) }), qr/\Acannot make a template .* VM 101/, 'template');
    ok(-e "$scfg->{path}/$path", 'the image is still there');
}

# A guest without a connection is asked whether it still has the disk.
for my $has (1, 0) {
    no warnings 'once'; ## no critic (ProhibitNoWarnings)
    local *PVE::QemuServer::Monitor::mon_cmd = sub { return $has ? [{ drv => 'nbd', file => 'nbd+unix:///e?socket=/s', 'node-name' => 'e1' }] : [] };
    my $user = vm(101, 'n1');
    $user->{connected} = JSON::false;
    my $agent = agent({ users => [$user] });
    is(scalar(@{ Trinas::Users::of_agent($scfg, $path)->{users} }), $has, "has it: $has");
    is(scalar(grep { m!^DELETE users/1101! } @{ $agent->asked() }), 1 - $has, '... and the agent is told if not');
}

{
    my $agent = agent({}, level => 5);
    is(dies(sub { $CLASS->volume_rollback_is_possible($scfg, 'vms', $disk, 's1') }), '', 'an agent that is too old to tell');
}

# To open a FIFO hangs, as a file does without a primary.
{
    my $agent = agent({});
    my $fifo = "$scfg->{path}/images/100/vm-100-disk-1.raw";
    POSIX::mkfifo($fifo, oct(600)) or die "$fifo: $!";
    local $Trinas::Volume::LIMIT->{flush} = 1;
    my $late = qr/cannot flush '\Q$fifo\E': it takes more than 1 s/;
    like(dies(sub { $CLASS->deactivate_volume('vms', $scfg, '100/vm-100-disk-1.raw') }), qr/it stays active: $late/, 'a flush that hangs');
    like(dies(sub { $CLASS->volume_snapshot_rollback($scfg, 'vms', '100/vm-100-disk-1.raw', 's1') }), $late, '... before a rollback');
    is_deeply([grep { m/^POST/ } @{ $agent->asked() }], [], '... and nothing is changed');
}

done_testing();
