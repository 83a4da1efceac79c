#!/usr/bin/perl

# Goal: the stand-in for Proxmox's base class refuses what the real one refuses. Method: that class's own
# methods get invalid requests. The test must also pass with PVE_PERL.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Temp;
use Test::More;
use Trinas::FakeAgent;
use Trinas::FakeVolume;
use Trinas::TestPVE qw($CLASS scfg warnings_of);

my $scfg = scfg();
my $agent = Trinas::FakeAgent->new(answer => Trinas::FakeVolume::answers($scfg->{path}))->use_it();
my ($disk, $base) = ('100/vm-100-disk-0.raw', '100/base-100-disk-0.raw');
Trinas::FakeVolume::put("$scfg->{path}/images/$_", 'x' x 4096) for $disk, $base;

sub stream {
    my $file = File::Temp->new();
    syswrite($file, pack('Q<', 1024) . 'x' x 1024);
    sysseek($file, 0, 0);
    return $file;
}

for my $case (
    (map { [qr/unable to parse/, parse_volname => $_] } 'vm-100-disk-0', '100/vm-100-disk-0', '100/a b.raw', "1/a/$disk", "/$disk", 'iso/a'),
    [qr/unexpected property/, check_config => 'vms', { surprise => 1 }, 1, 1],
    [qr/fixed parameter/, check_config => 'vms', { path => '/x' }, 0, 1],
    [qr/unable to parse/, alloc_image => 'vms', $scfg, 100, 'raw', 'vm-100-disk-1', 4],
    [qr/wrong extension/, alloc_image => 'vms', $scfg, 100, 'raw', 'vm-100-disk-1.qcow2', 4],
    [qr/already exists/, alloc_image => 'vms', $scfg, 100, 'raw', 'vm-100-disk-0.raw', 4],
    [qr/already exists/, create_base => 'vms', $scfg, $disk],
    [qr/not possible/, create_base => 'vms', $scfg, $base],
    [qr/only works on base/, clone_image => $scfg, 'vms', $disk, 101],
    [qr/already exists/, rename_volume => $scfg, 'vms', $base, 100, 'vm-100-disk-0.raw'],
    [qr/this image format/, volume_resize => $scfg, 'vms', 'vm-100-disk-0', 8192],
    [qr/resize/, volume_resize => $scfg, 'vms', $disk, 1024],
    [qr/this image format/, volume_snapshot => $scfg, 'vms', $disk, 'a'],
    [qr/this image format/, volume_snapshot_delete => $scfg, 'vms', $disk, 'a'],
    [qr/not available/, volume_export => $scfg, 'vms', stream(), $disk, 'zfs'],
    [qr/already exists/, volume_import => $scfg, 'vms', stream(), $disk, 'raw+size'],
    [qr/cannot import format/, volume_import => $scfg, 'vms', stream(), '100/a.qcow2', 'raw+size'],
    [qr/unexpected allocated name/, volume_import => $scfg, 'vms', stream(), 'vm-100-disk-7', 'raw+size'],
) {
    my ($want, $method, @arguments) = @$case;
    my $error;
    warnings_of(sub { $error = eval { PVE::Storage::Plugin->can($method)->($CLASS, @arguments); '' } // $@ });
    like($error, $want, join(' ', $method, grep { !ref } @arguments));
}

done_testing();
