#!/usr/bin/perl

# Goal: pct finds the plugin's fstrim once a disk is activated, and no other program does. That one leaves to the real fstrim
# what it can do. Method: stand-ins for fstrim and trinas; the scenario container of test/e2e has the real ones.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Temp;
use JSON;
use Test::More;
use Trinas::FakeAgent;
use Trinas::TestPVE qw($CLASS scfg);

{
    my $agent = Trinas::FakeAgent->new(answer => sub { return (200, { serving => JSON::true }) })->use_it();
    my $activate = sub { $CLASS->activate_volume('vms', scfg(), '100/vm-100-disk-0.raw') };
    local $ENV{PATH} = '/sbin:/bin';
    $activate->();
    is($ENV{PATH}, '/sbin:/bin', 'another program');
    local $INC{'PVE/CLI/pct.pm'} = __FILE__;
    $activate->() for 1 .. 2;
    $CLASS->map_volume('vms', scfg(), '100/vm-100-disk-0.raw');
    is($ENV{PATH}, '/usr/libexec/trinas/pct:/sbin:/bin', 'pct, with two disks');
}

# fstrim gives status and output of the plugin's, where the two programs end so.
sub fstrim {
    my (%status) = @_;
    my $before = delete($status{before}) // '';
    my $bin = File::Temp->newdir();
    for my $name (keys %status) {
        open(my $fh, '>', "$bin/$name") or die "$name: $!";
        print $fh qq(#!/bin/sh\nprintf '%s|' $name "\$@"; echo\nexit $status{$name}\n);
        close($fh) or die "$name: $!";
        chmod(0755, "$bin/$name") or die "$name: $!";
    }
    local $ENV{PATH} = "$before$FindBin::Bin/../pct:$bin";
    my $said = qx(fstrim -v '/a b' 2>&1);
    return [$? >> 8, $said];
}

is_deeply(fstrim(fstrim => 0, trinas => 0), [0, "fstrim|-v|/a b|\n"], 'a disk of another storage');
is_deeply(fstrim(fstrim => 1, trinas => 0), [0, "trinas|image|trim|--|/a b|\n"], 'one of trinas');
is_deeply(fstrim(fstrim => 1, trinas => 1), [1, "trinas|image|trim|--|/a b|\nfstrim|-v|/a b|\n"], 'neither can: both say why');
like(fstrim(fstrim => 0, trinas => 1, before => '/none:')->[1], qr/the real one is not on PATH/, 'not first on PATH: it does not call itself without end');

done_testing();
