#!/usr/bin/perl

# Goal: a task's log says once that a volume is degraded, and how to get a removed disk back. It never names an older
# entry of the trash, and a silent agent fails no task.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use Test::More;
use Trinas::FakeAgent;
use Trinas::TestPVE qw(scfg warnings_of);

$Trinas::Volume::LIMIT->{remark} = 60; # a busy machine is not what is tested
my $scfg = scfg();

# agent gives one of the answers to each request, in turn.
sub agent {
    my (@answers) = @_;
    return Trinas::FakeAgent->new(answer => sub { return (200, shift(@answers)) })->use_it();
}

sub warnings_for {
    my ($storeid, $replicas, $reason) = @_;
    my $agent = agent(([{ name => 'other' }, { name => 'vms', replicas => [({}) x $replicas], margin => { reason => $reason } }]) x 2);
    return [warnings_of(sub { Trinas::TaskLog::warn_if_degraded($scfg, $storeid) for 1 .. 2 })];
}

is_deeply(warnings_for('a', 3, "n3 is\nnot connected"), ["WARN: storage 'a' is degraded: n3 is not connected: see trinas health\n"], 'degraded');
is_deeply(warnings_for('b', 3, undef), [], 'healthy');
is_deeply(warnings_for('c', 1, 'volume vms is on n1 alone'), [], 'one replica, by choice');

sub printed {
    local *STDOUT; ## no critic (RequireInitializationForLocalVars)
    open(STDOUT, '>', \my $text) or die "redirect: $!\n";
    my $result = Trinas::TaskLog::tell_of_trash($scfg, 'vms:100/d.raw', 'images/100/d.raw', sub { return 'removed' });
    return "$result: " . ($text // '');
}

my $older = { id => 'trash=1', path => 'images/100/d.raw', guest => '100', expires => '2027-01-01T10:00:00Z' };
my $newer = { %$older, id => 'trash=2', expires => '2027-01-03T12:34:56.789+01:00' };
my $agent = agent([$older], [$older, { %$newer, id => 'trash=3', path => 'images/101/d.raw' }, $newer]);
is(printed(), 'removed: vms:100/d.raw is in the trash until 2027-01-03 12:34 +01:00, unless the volume runs short of space: '
        . "trinas trash restore vms trash=2 brings it back; trinas restore 100 --trash brings back a removed guest\n", 'in the trash');
$agent = agent([$older], [$older]);
is(printed(), 'removed: ', 'deleted at once');
$agent = Trinas::FakeAgent->new(how => 'absent')->use_it();
is(printed(), 'removed: ', 'no agent');
is_deeply([warnings_of(sub { Trinas::TaskLog::warn_if_degraded($scfg, 'd') })], [], 'no agent: no warning');

done_testing();
