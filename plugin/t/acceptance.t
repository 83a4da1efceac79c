#!/usr/bin/perl

# Goal: the acceptance test refuses a cluster that has a guest on any node, and what else it cannot work on. Method: a folder in the
# place of /etc/pve.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Temp qw(tempdir);
use Test::More;
use Trinas::FakeVolume;

my $storage = { 'storage.cfg' => "trinas: vms\n" };
for my $case (
    ['no Proxmox', {}, qr/run this as root on a node/],
    ['a virtual machine', { %$storage, 'nodes/far/qemu-server/100.conf' => '' }, qr/this cluster has guests, such as .*100\.conf/],
    ['a container', { %$storage, 'nodes/far/lxc/200.conf' => '' }, qr/this cluster has guests, such as .*200\.conf/],
    ['no storage', { 'storage.cfg' => "dir: vms\n" }, qr/no storage 'vms' of type trinas/],
    ['one node', $storage, qr/only this node/],
) {
    my ($what, $files, $refusal) = @$case;
    local $ENV{PVE_DIR} = tempdir(CLEANUP => 1);
    local $ENV{STORAGE} = 'vms';
    Trinas::FakeVolume::put("$ENV{PVE_DIR}/$_", $files->{$_}) for keys %$files;
    like(scalar(qx('$FindBin::Bin/../../test/proxmox/run.sh' 2>&1)), $refusal, $what);
    is($? >> 8, 2, '... with status 2');
}

done_testing();
