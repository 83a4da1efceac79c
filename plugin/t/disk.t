#!/usr/bin/perl

# Goal: QEMU gets a virtual machine's raw disk over NBD where that is chosen and possible, everything else as a file, and a
# disk can be made larger while its guest runs. The last is tried with a real QEMU.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Path;
use JSON;
use Test::More;
use Trinas::FakeAgent;
use Trinas::FakeVolume;
use Trinas::Qemu;
use Trinas::TestPVE qw($CLASS $REAL scfg warnings_of);

plan(skip_all => 'this version of Proxmox VE has files only') if PVE::Storage::APIVER() < 12;

my $name = '100/vm-100-disk-0.raw';

# agent has disks at a socket. over: what it answers instead, by what is asked.
sub agent {
    my (%opt) = @_;
    my $socket = $opt{socket} // '/run/trinas-nbd.sock';
    return Trinas::FakeAgent->new(answer => sub {
        my ($method, $url, $body, $header) = @_;
        my ($what, $path) = $url =~ m!\A/v1/volumes/vms/([^?]*)(?:\?\w+=(.*))?\z!;
        return $opt{over}->{$what}->($body) if $opt{over}->{$what};
        return (426, { error => 'too old' }) if $what =~ m/^disk/ && $header->{'trinas-level'} < 5;
        my $export = 'vms/' . ($path // '') =~ s/%2F/\//gr;
        my %device = $opt{token} ? (device_export => 'writeback:' . $opt{token}++ . ":$export") : ();
        return (200, { socket => $socket, export => $export, writeback_export => "writeback:$export", %device }) if $what eq 'disk';
        return (200, { serving => JSON::true });
    }, level => $opt{level} // 5)->use_it();
}

# put makes the file of a volume.
sub put {
    my ($scfg, $volname, $size) = @_;
    my $path = $CLASS->filesystem_path($scfg, $volname);
    File::Path::make_path($path =~ m!^(.*)/!);
    open(my $fh, '>', $path) or die "$path: $!";
    truncate($fh, $size) or die "$path: $!";
    close($fh) or die "$path: $!";
    return $path;
}

# options is what QEMU gets for a volume; over Proxmox's own classes what is left of it after their look at it.
sub options {
    my ($scfg, $volname, $hints) = @_;
    my @rest = ('10.0+pve0', { hints => $hints // {} });
    return PVE::Storage::qemu_blockdev_options({ ids => { vms => $scfg } }, "vms:$volname", @rest) if $REAL;
    return $CLASS->qemu_blockdev_options($scfg, 'vms', $volname, @rest);
}

# over NBD, or as a file
{
    my $agent = agent();
    my $scfg = scfg('trinas-disks' => 'nbd');
    my $got;
    is_deeply([warnings_of(sub { $got = options($scfg, $name) })], [], 'nothing is said against it');
    is(JSON->new->canonical->encode($got),
        '{"driver":"nbd","export":"vms/images/100/vm-100-disk-0.raw","open-timeout":15,"reconnect-delay":4294967295,'
            . '"server":{"path":"/run/trinas-nbd.sock","type":"unix"}}',
        'a raw disk, with the types that QEMU takes');
    is_deeply($agent->asked(), ['GET disk?path=images%2F100%2Fvm-100-disk-0.raw'], 'the agent says where');

    for my $case (
        ['the firmware\'s variables', $name, { 'efi-disk' => 1 }], ['qcow2', '100/vm-100-disk-1.qcow2'], ['cloud-init', '100/vm-100-cloudinit.raw'],
        ['cloud-init by its block name', 'vm-100-cloudinit'],
        ['a template', '100/base-100-disk-2.raw'], ['an ISO', 'iso/x.iso'],
    ) {
        my ($what, $volname, $hints) = @$case;
        my $path = put($scfg, $volname, 4096);
        is_deeply(options($scfg, $volname, $hints), { driver => 'file', filename => $path }, "$what: a file");
        is_deeply([grep { m/disk\?/ } @{ $agent->asked() }], [], '... and the agent is not asked for a disk');
    }
    my $path = put($scfg, $name, 4096);
    for my $storage (scfg(path => $scfg->{path}), scfg(path => $scfg->{path}, 'trinas-disks' => 'file')) {
        is_deeply(options($storage, $name), { driver => 'file', filename => $path }, 'not chosen: a file');
    }
}

# The write cache needs the storage's option and the drive's cache mode.
my $writeback = "scsi0: vms:$name,cache=writeback,size=1G\n";

sub configure {
    my (@configs) = @_;
    Trinas::FakeVolume::put("$Trinas::Users::NODES/pve$_/qemu-server/10$_.conf", $configs[$_] // '') for 0, 1;
    return;
}

{
    my $agent = agent();
    my $scfg = scfg('trinas-disks' => 'nbd', 'trinas-write-cache' => 1);
    for my $case (
        [1, 'cache=writeback', $writeback],
        [1, 'saved with CRLF', "name: a\r\nscsi0: vms:$name,cache=writeback\r\n"],
        [1, 'by its block name, in another order', "virtio3:cache=writeback,file=vms:vm-100-disk-0\n"],
        [1, 'attached to another guest', "unused0: vms:$name\n", $writeback],
        [1, 'hot-plugged', "[PENDING]\n$writeback"],
        [1, 'with a pending change of something else', "$writeback\n[PENDING]\nscsi0: vms:$name,cache=writeback,ssd=1\n"],
        [1, 'a snapshot has another mode', "$writeback\n[before]\nscsi0: vms:$name\n"],
        (map { [0, "cache=$_", "scsi0: vms:$name,cache=$_\n"] } qw(none writethrough directsync unsafe)),
        [0, 'only a snapshot, a comment and other disks have it', "#${writeback}scsi0: vms:$name\n"
            . "scsi1: vms:vm-100-disk-01,cache=writeback\nscsi2: other:$name,cache=writeback\n[before]\n$writeback"],
        [0, 'a pending change to unsafe', "$writeback\n[PENDING]\nscsi0: vms:$name,cache=unsafe\n"],
        [0, 'two guests share it', $writeback, $writeback],
        [0, 'one guest has it twice', $writeback . $writeback =~ s/scsi0/scsi1/r],
        [0, 'the target of a disk move'],
    ) {
        my ($cached, $what, @configs) = @$case;
        configure(@configs);
        is(options($scfg, $name)->{export}, ($cached ? 'writeback:' : '') . "vms/images/$name", "write cache $cached: $what");
    }
    configure($writeback);
    is(options(scfg('trinas-disks' => 'nbd'), $name)->{export}, "vms/images/$name", 'no write cache by default');
    $agent = agent(over => { disk => sub { return (200, { socket => '/s', export => 'x' }) } });
    like(join('', warnings_of(sub { is(options($scfg, $name)->{export}, 'x', 'nor with an older agent') })), qr/no write cache/, '... which warns');
}

subtest "the manual's steps for the write cache, with Proxmox's own code" => sub {
    plan(skip_all => 'needs qemu-server in PVE_PERL') if !$REAL || !grep { -f "$_/PVE/QemuServer.pm" } @INC;
    require PVE::API2::Storage::Config;
    require PVE::QemuServer;
    my $agent = agent();
    my $text = PVE::Storage::Plugin->write_config('storage.cfg', { ids => { vms => scfg('trinas-disks' => 'nbd') } });
    no warnings qw(once redefine); ## no critic (ProhibitNoWarnings)
    local *PVE::Storage::config = sub { return PVE::Storage::Plugin->parse_config('storage.cfg', $text) };
    local *PVE::Storage::write_config = sub { $text = PVE::Storage::Plugin->write_config('storage.cfg', shift) };
    local *PVE::Storage::lock_storage_config = sub { return shift->() };
    my $export_after_pvesm_set = sub {
        my (@arguments) = @_;
        PVE::API2::Storage::Config->cli_handler('pvesm set', 'update', ['vms', @arguments], ['storage']);
        return options(PVE::Storage::config()->{ids}->{vms}, $name)->{export};
    };
    my $drive = PVE::QemuServer::Drive::print_drive({ interface => 'scsi', file => "vms:$name", cache => 'writeback', iothread => 1 });
    for my $config ({ pending => { scsi0 => $drive } }, { scsi0 => $drive, snapshots => { before => { scsi0 => "vms:$name" } } }) {
        configure(PVE::QemuServer::write_vm_config('/qemu-server/100.conf', $config));
        is($export_after_pvesm_set->('--trinas-write-cache', 1), "writeback:vms/images/$name", 'on');
        is($export_after_pvesm_set->('--delete', 'trinas-write-cache'), "vms/images/$name", 'deleted');
        is($export_after_pvesm_set->('--trinas-write-cache', 'no'), "vms/images/$name", 'off');
    }
};

# Not possible: the guest starts all the same.
{
    my $scfg = scfg('trinas-disks' => 'nbd');
    my $path = put($scfg, $name, 4096);
    my $off = sub { return (409, { error => 'NBD is switched off', hint => 'see nbd.socket in trinas.toml' }) };
    for my $case (
        ['refused', { over => { disk => $off } }, 'NBD is switched off: see nbd.socket in trinas.toml'],
        ['an agent of before', { level => 4 }, 'the agent on this node is of level 4, and the plugin needs level 5: upgrade trinas here, '
            . 'then systemctl restart trinas'],
        ['no socket', { over => { disk => sub { return (200, { export => 'x' }) } } }, 'the agent does not say where the disk is'],
        ['a strange socket', { socket => "run\n" }, 'the agent does not say where the disk is'],
    ) {
        my ($what, $with, $why) = @$case;
        my $agent = agent(%$with);
        my $got;
        is_deeply([warnings_of(sub { $got = options($scfg, $name) })],
            ["volume 'vms:$name' is used through the mount until the guest's next start: $why\n"], "$what: why");
        is_deeply($got, { driver => 'file', filename => $path }, "$what: a file");
    }
}

# chosen for storages that are added, and for no other
{
    my $agent = agent(over => { provide => sub { return (200, { cluster => 'c1' }) } });
    for my $case ([undef, 'nbd'], ['file', 'file']) {
        my $scfg = scfg($case->[0] ? ('trinas-disks' => $case->[0]) : ());
        $CLASS->on_add_hook('vms', $scfg);
        is($scfg->{'trinas-disks'}, $case->[1], "added: $case->[1]");
    }
    ok(!exists($CLASS->check_config('vms', { content => 'images' }, 1, 1)->{'trinas-disks'}), 'read from storage.cfg: as it is');
}

# A resize while the guest runs, which Proxmox follows by block_resize.
my $qemu;
{
    no warnings qw(once redefine); ## no critic (ProhibitNoWarnings)
    *PVE::QemuServer::Monitor::mon_cmd = sub {
        my ($vmid, @rest) = @_;
        die "VM $vmid not running\n" if $vmid != 100;
        return $qemu->ask(@rest);
    };
}

sub resize {
    my ($scfg, $size) = @_;
    $CLASS->volume_resize($scfg, 'vms', $name, $size, 1);
    return $qemu->ask('block_resize', 'node-name' => 'drive-scsi0', size => $size);
}

sub dies {
    my ($code) = @_;
    return eval { $code->(); 1 } ? '' : $@;
}

for my $prefix ('', 'writeback:', 'writeback:A1:') {
    Trinas::Qemu::require_programs();
    my $scfg = scfg('trinas-disks' => 'nbd', 'trinas-write-cache' => !!$prefix);
    my $path = put($scfg, $name, 1 << 20);
    $qemu = Trinas::Qemu->new($path, "${prefix}vms/images/$name");
    $qemu->serve();
    my ($token) = $prefix =~ m/:(\w+):/; # the agent's later answers have other ones
    my $agent = agent(socket => $qemu->{socket}, token => $token, over => { 'disk/reopen' => sub { $qemu->serve(); return (200, {}) } });
    $qemu->start(options($scfg, $name));
    my $size = sub { (grep { $_->{'node-name'} eq 'drive-scsi0' } @{ $qemu->ask('query-named-block-nodes') })[0]->{image}->{'virtual-size'} };
    is($size->(), 1 << 20, 'QEMU has the disk');
    like(dies(sub { $qemu->ask('block_resize', 'node-name' => 'drive-scsi0', size => 2 << 20) }), qr/^Cannot grow NBD nodes/, '... and cannot make it larger');

    $agent->asked();
    is(dies(sub { resize($scfg, 2 << 20) }), '', 'resized while it runs');
    is($size->(), 2 << 20, '... and the guest sees it');
    is(-s $path, 2 << 20, '... as large as the image');
    is_deeply([grep { m/ disk/ } @{ $agent->asked() }],
        ['GET disk?path=images%2F100%2Fvm-100-disk-0.raw', qq(POST disk/reopen {"path":"images/$name"})], 'the agent hangs up');
    is(dies(sub { resize({ %$scfg, 'trinas-disks' => 'file' }, 3 << 20) }), '', 'also when the storage was changed meanwhile');

    $agent = agent(over => { 'disk/reopen' => sub { return (503, { error => 'busy' }) } });
    is(dies(sub { resize($scfg, 4 << 20) }), "volume 'vms:$name' has its new size, which the guest sees from its next start on: busy\n",
        'the agent does not hang up');
    $agent = agent(level => 4);
    like(dies(sub { resize($scfg, 5 << 20) }), qr/^Cannot grow NBD nodes/, 'the agent does not answer: QEMU refuses');
    is(-s $path, 4 << 20, '... and the image stays as it is');

    # A guest that has the file.
    $agent = agent();
    undef($qemu);
    $qemu = Trinas::Qemu->new();
    $qemu->start({ driver => 'file', filename => $path });
    is(dies(sub { resize($scfg, 6 << 20) }), '', 'a file: left to QEMU');
    is(-s $path, 6 << 20, '... which makes it larger');
    is_deeply([grep { m/reopen/ } @{ $agent->asked() }], [], '... and nobody hangs up');
}

done_testing();
