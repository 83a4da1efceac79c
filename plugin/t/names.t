#!/usr/bin/perl

# Goal: in block mode a raw disk has one ID, its block name, in every operation. Other storages keep their
# IDs, and no disk is lost through a second one. Method: the calls that Proxmox makes for the programs below.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Temp;
use Sub::Util;
use Test::More;
use Trinas::FakeAgent;
use Trinas::FakeVolume;
use Trinas::TestPVE qw($CLASS $REAL scfg warnings_of);

$Trinas::Volume::LIMIT->{check} = 60; # a busy machine is not what is tested
my $file = scfg();
my $block = { %$file, 'trinas-mode' => 'block' };
my $images = "$file->{path}/images";
my $agent = Trinas::FakeAgent->new(answer => Trinas::FakeVolume::answers($file->{path}))->use_it();

sub dies { my ($code) = @_; return eval { $code->(); 1 } ? '' : $@ }
sub alloc { my ($scfg, $vmid, $name, $format) = @_; return $CLASS->alloc_image('vms', $scfg, $vmid, $format // 'raw', $name, 4) }
sub list { my (@args) = @_; return join(' ', sort map { $_->{volid} } @{ $CLASS->list_images('vms', @args) }) }
sub guest { my ($path, $config) = @_; return Trinas::FakeVolume::put("$Trinas::Users::NODES/pve2/$path.conf", $config) }

sub receive {
    my ($scfg, $volname, $allow_rename) = @_;
    my ($stream, $volid) = (File::Temp->new());
    $CLASS->volume_export($scfg, 'vms', $stream, 'vm-100-disk-0', 'raw+size');
    sysseek($stream, 0, 0);
    warnings_of(sub { $volid = $CLASS->volume_import($scfg, 'vms', $stream, $volname, 'raw+size', undef, undef, 0, $allow_rename) });
    return $volid;
}

subtest 'both forms resolve, and each mode lists one' => sub {
    for my $case (
        ['100/vm-100-disk-0.raw', 'vm-100-disk-0'], ['100/base-100-disk-0.raw', 'base-100-disk-0'], ['100/vm-100-v1.2.raw', 'vm-100-v1.2'],
        ['100/vm-100-a.qcow2.raw', 'vm-100-a.qcow2'], ['100/base-100-disk-0.raw/101/vm-101-disk-0.raw', 'base-100-disk-0/vm-101-disk-0'],
        map { [$_, $_] } qw(100/vm-100-disk-0.qcow2 100/vm-101-disk-0.raw 100/data.raw 100/base-100-a.raw/101/vm-101-a.qcow2 snippets/vm-1-a.raw),
    ) {
        is_deeply([$CLASS->parse_volname($case->[1])], [$CLASS->parse_volname($case->[0])], "$case->[1] is parsed");
        is_deeply([Trinas::Names::listed($file, $_), Trinas::Names::listed($block, $_)], $case, "$_ is listed") for @$case;
    }
    is(scalar($CLASS->path($_, 'vm-100-disk-0', 'vms')), "$images/100/vm-100-disk-0.raw", 'path') for $file, $block;
    like(dies(sub { $CLASS->parse_volname($_) }), qr/unable to parse/, "'$_' is refused")
        for 'vm-100-', 'vm-x-disk-0', 'vm-100-a b', 'vm-100-a/../b', 'vm-100-a/vm-101-a', '100/vm-100-disk-0';
};

subtest 'community-scripts guess the names' => sub {
    is(alloc($block, 100, 'vm-100-disk-0'), 'vm-100-disk-0', 'pvesm alloc');
    is(alloc($block, 100), 'vm-100-disk-1', 'qm importdisk');
    is(list($block, 100), 'vms:vm-100-disk-0 vms:vm-100-disk-1', 'listed');
    is(list($block, undef, [$_]), 'vms:vm-100-disk-1', "listed if asked for as $_") for 'vms:vm-100-disk-1', 'vms:100/vm-100-disk-1.raw';
};

subtest 'a persistent volume of Kubernetes' => sub {
    my $pvc = 'vm-9999-pvc-0a1b2c3d-1111-4222-8333-444455556666';
    is(alloc($block, 9999, $pvc), $pvc, 'allocated');
    is(list($block, 9999), "vms:$pvc", 'a repeated request finds it');
    ok($CLASS->activate_volume('vms', $block, $pvc), 'attached');
    $CLASS->volume_resize($block, 'vms', $pvc, 8192, 0);
    is(scalar($CLASS->volume_size_info($block, 'vms', $pvc)), 8192, 'resized');
    $CLASS->free_image('vms', $block, $pvc);
    is(list($block, 9999), '', 'removed');
};

subtest 'Proxmox asks for names with an extension' => sub {
    is(alloc($block, 110, "vm-110-$_.raw"), "vm-110-$_", $_) for qw(state-a cloudinit fleece-0);
    is(alloc($block, 111, 'vm-111-cloudinit.qcow2', 'qcow2'), '111/vm-111-cloudinit.qcow2', 'qcow2');
    is(receive($block, '112/vm-112-disk-0.raw'), 'vms:vm-112-disk-0', 'an offline migration');
    is(receive($block, 'vm-112-disk-1'), 'vms:vm-112-disk-1', 'pvesm import');
    is(receive($block, 'vm-112-disk-1', 1), 'vms:vm-112-disk-2', '... if the name is taken');
};

subtest 'snapshots, templates, clones and reassignment' => sub {
    my $disk = alloc($block, 120);
    $CLASS->volume_snapshot($block, 'vms', $disk, 'a');
    is($CLASS->clone_image($block, 'vms', $disk, 121, 'a'), 'vm-121-disk-0', 'clone of a snapshot');
    is($CLASS->create_base('vms', $block, $disk), 'base-120-disk-0', 'template');
    is(alloc($block, 120), 'vm-120-disk-1', 'its number stays taken');
    is($CLASS->clone_image($block, 'vms', 'base-120-disk-0', 121), 'vm-121-disk-1', 'linked clone');
    is($CLASS->rename_volume($block, 'vms', 'vm-120-disk-1', 121), 'vms:vm-121-disk-2', 'reassigned');
    is($CLASS->rename_volume($block, 'vms', 'vm-121-disk-2', 122, 'vm-122-data'), 'vms:vm-122-data', 'renamed');
    ok(-f "$images/122/vm-122-data.raw", 'its file');
};

# The provider of bpg takes a disk's owner from the start of its name, and asks for the format if there is no extension.
# That of Telmate takes the disk's number from the end, assumes raw without an extension, and a template before a slash.
subtest 'Terraform' => sub {
    for my $case ([$block, qr!\Avm-130-disk-\d+\z!], [$file, qr!\A130/vm-130-disk-\d+\.raw\z!]) {
        my $clone = $CLASS->clone_image($case->[0], 'vms', 'base-120-disk-0', 130);
        like($clone, $case->[1], "$clone has its owner and its number");
        is(($CLASS->volume_size_info($case->[0], 'vms', $clone))[1], 'raw', '... and its format');
    }
};

subtest 'refused names' => sub {
    no warnings 'redefine'; ## no critic (ProhibitNoWarnings)
    local *PVE::Storage::APIVER = sub { 15 };
    my $advice = qr/the ID 'vms:140\/vm-140-disk-0.raw'.*--trinas-mode block/;
    like(dies(sub { alloc($file, 140, 'vm-140-disk-0') }), $advice, 'allocation in file mode');
    like(dies(sub { receive($file, 'vm-140-disk-0') }), $advice, 'import');
    like(dies(sub { $CLASS->rename_volume($file, 'vms', 'vm-122-data', 140, 'vm-140-disk-0') }), $advice, 'renaming');
    like(dies(sub { alloc($block, 140, 'vm-141-disk-0') }), qr/begins with 'vm-140-'/, "another guest's name");
    like(dies(sub { alloc($block, 140, 'vm-140-disk-0', 'qcow2') }), qr/the name 'vm-140-disk-0.qcow2'/, 'qcow2');
    is(list($file, 140), '', 'nothing was created');
    is(alloc($file, 140, 'vm-140-cloudinit'), '140/vm-140-cloudinit.raw', 'a VM starts after the option was lost');
};

subtest 'adding a storage' => sub {
    my $add = sub { my ($scfg, $id) = @_; return dies(sub { $CLASS->on_add_hook($id // 'vms', {%$scfg}) }) };
    guest('qemu-server/150', "scsi0: vms:150/vm-150-disk-0.qcow2\nscsi1: lvms:150/vm-150-disk-0.raw\n");
    $agent->asked();
    is($add->($block), '', 'no disk would change its ID');
    like("@{ $agent->asked() }", qr/"block_names":true/, 'the agent checks the other nodes');
    guest('lxc/151', "[old]\nrootfs: vms:151/vm-151-disk-0.raw,size=1G\n");
    like($add->($block), qr/guests: 151\): add it with --trinas-mode file/, 'guests with file names');
    is($add->($file), '', '... as advised');
    guest('qemu-server/150', "scsi0: file=vms:vm-150-disk-0\n");
    like(join('', warnings_of(sub { is($add->($block), '', 'both forms') })), qr/guests: 151\)/, '... with a warning');
    guest('lxc/151', '');
    like($add->($file), qr/guests: 150\): add it with --trinas-mode block/, 'guests with block names');

    local PVE::Storage::config()->{ids} = { vms => $file, local => { type => 'dir' } };
    like($add->($block, 'new'), qr/'vms' already has the disks/, 'a second storage for the same disks');
    is($add->({ %$block, 'trinas-volume' => 'new' }, 'new'), '', 'another volume');
    my $isos = { %$block, content => { iso => 1 } };
    is($add->($isos, 'new'), '', 'no disks');
    like(dies(sub { $CLASS->on_update_hook_full('new', $isos, { content => { rootdir => 1 } }) }), qr/already has/, '... also later');

    local $Trinas::Agent::SOCKET = undef;
    my $old = Trinas::FakeAgent->new(level => 16, answer => Trinas::FakeVolume::answers($file->{path}))->use_it();
    like($add->($block), qr/needs level 17: upgrade/, 'an older agent');
    is($add->($file, 'new'), '', '... still adds a storage in file mode');
};

subtest 'a rescan has given a container a second ID for its disk' => sub {
    my ($used, $unused) = (alloc($block, 160), '160/vm-160-disk-0.raw');
    guest('lxc/160', "rootfs: vms:$used,size=1G\nunused0: vms:$unused\n");
    is(scalar(Trinas::Users::configured_on('pve2', "vms:$unused")), 1, 'a rollback finds the guest by either');
    like(dies(sub { $CLASS->free_image('vms', $file, $unused) }), qr/guest 160 uses it as 'vms:$used'/, 'it is not removed');
    like(dies(sub { $CLASS->rename_volume($file, 'vms', $unused, 161) }), qr/guest 160 uses it/, '... or reassigned');
    warnings_of(sub { is(dies(sub { $CLASS->free_image('vms', $file, $_) for $used, $unused }), '', 'the container can be destroyed') });
};

subtest 'qm disk rescan' => sub {
    plan(skip_all => 'needs qemu-server in PVE_PERL') if !$REAL || !grep { -f "$_/PVE/QemuServer.pm" } @INC;
    require PVE::QemuServer;
    no warnings qw(once redefine); ## no critic (ProhibitNoWarnings)
    local *PVE::Storage::activate_storage = sub { };
    my $unused = sub {
        my ($scfg, $vmid, %config) = @_;
        my $written = PVE::QemuServer::write_vm_config("/qemu-server/$vmid.conf", \%config);
        PVE::QemuServer::update_disk_config($vmid, \%config, PVE::QemuServer::scan_volids({ ids => { vms => $scfg } }, $vmid));
        return [$written =~ m/^unused.*/mg, @config{ sort grep { m/^unused/ } keys %config }];
    };
    my %script = (efidisk0 => 'vms:vm-100-disk-0', scsi0 => 'vms:vm-100-disk-1');
    is_deeply($unused->($block, 100, %script, unused0 => $script{scsi0}), [], 'no attached disk is unused');
    is_deeply($unused->($block, 100, scsi0 => $script{scsi0}), ['vms:vm-100-disk-0'], 'a detached one is');
    is(scalar(@{ $unused->($file, 100, %script) }), 2, 'without the option both would be');
    my %fleecing = ('special-sections' => { fleecing => { 'fleecing-images' => 'vms:vm-110-fleece-0' } });
    is_deeply($unused->($block, 110, ide2 => 'vms:vm-110-cloudinit,media=cdrom', %fleecing), [], 'saved RAM, cloud-init and fleecing');
};

subtest 'from storage API 16 on, file mode adds a missing extension' => sub {
    no warnings 'redefine'; ## no critic (ProhibitNoWarnings)
    local *PVE::Storage::APIVER = sub { 16 };
    is(alloc($file, 160, 'vm-160-disk-0'), '160/vm-160-disk-0.raw', 'raw');
    is(alloc($file, 160, 'vm-160-disk-1', 'qcow2'), '160/vm-160-disk-1.qcow2', 'qcow2');
    is(alloc($block, 160, 'vm-160-disk-2'), 'vm-160-disk-2', 'block mode does not');
};

subtest 'a migration may bring a qcow2 volume' => sub {
    my $offers = sub { return $CLASS->get_formats($_[0], 'vms')->{valid}->{qcow2} };
    my $migrate = Sub::Util::set_subname('PVE::Storage::storage_migrate', sub { return $offers->(@_) });
    ok($migrate->($block) && !$offers->($block), 'although the dialogs offer none');
    ok(!$migrate->({ %$block, 'trinas-formats' => 'raw' }), 'unless the admin allows only raw');
};

# The steps of PVE::GuestImport::extract_disk_from_import_file, for an OVA with several disks.
subtest 'an OVA import' => sub {
    my $unpacked = "$images/170/tmp_${$}_170/disk";
    for my $case ([vmdk => 0], [vmdk => 1], [qcow2 => 0], [raw => 0]) {
        my ($format, $number) = @$case;
        Trinas::FakeVolume::put($unpacked, '');
        system(qw(qemu-img create -q -f), $format, $unpacked, '64M') == 0 or die "qemu-img failed\n";
        my $name = $CLASS->alloc_image('vms', $block, 170, $format, undef, 1024);
        like($name, qr/vm-170-unpacked-ova-$number/, "an unpacked $format has a temporary name");
        rename($unpacked, scalar($CLASS->path($block, $name, 'vms'))) or die "rename: $!\n";
        is(scalar($CLASS->volume_size_info($block, 'vms', $name)), 64 << 20, '... and its real size') if $format eq 'vmdk';
    }
    is(scalar(@{ $CLASS->list_images('vms', $block, 170) }), 4, 'the images of an aborted import are listed');
    is($CLASS->alloc_image('vms', $block, 171, 'raw', undef, 1024), 'vm-171-disk-0', 'another small disk is not temporary');
};

done_testing();
