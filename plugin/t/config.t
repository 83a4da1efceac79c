#!/usr/bin/perl

# Goal: the plugin fits every version of the storage API that it says it does, and nothing in
# storage.cfg that concerns it harms another storage.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use Test::More;
use Trinas::TestPVE qw($CLASS $REAL warnings_of);

# What Proxmox's loader does with a plugin that says $said.
sub loaded {
    my ($said, $version, $age) = @_;
    return 'refused' if $said > $version || $said < $version - $age;
    return $said == $version ? 'quietly' : 'with a warning';
}

is(loaded($CLASS->api(), PVE::Storage::APIVER(), PVE::Storage::APIAGE()), 'quietly', 'this version loads it without a warning');
if (!$REAL) { # where these are constants, compiled in
    for my $case (
        ['8.2', 10, 1, 'quietly'], ['8.4', 11, 2, 'quietly'], ['9.0', 12, 3, 'quietly'], ['9.1', 13, 4, 'quietly'], ['9.2', 15, 6, 'quietly'],
        ['9.3', 17, 8, 'quietly'], ['a next one that has taken nothing away', 18, 9, 'quietly'], ['one that still takes 17', 25, 8, 'quietly'],
        ['one that does not', 26, 8, 'refused'], ['8.1 with API 9', 9, 0, 'refused'],
    ) {
        my ($what, $version, $age, $want) = @$case;
        no warnings 'redefine'; ## no critic (ProhibitNoWarnings)
        local *PVE::Storage::APIVER = sub { return $version };
        local *PVE::Storage::APIAGE = sub { return $age };
        is(loaded($CLASS->api(), $version, $age), $want, "$what: $want");
    }
}

is($CLASS->type(), 'trinas', 'type');
is_deeply([grep { !m/^trinas-/ } keys %{ $CLASS->properties() }], [], 'own properties have the prefix');
my $known = PVE::Storage::Plugin->private()->{propertyList};
is_deeply([grep { !$known->{$_} } keys %{ $CLASS->options() }], [], 'every option has a property');
{
    local $known->{'snapshot-as-volume-chain'};
    ok(!$CLASS->options()->{'snapshot-as-volume-chain'}, 'an option that this version does not know is left out');
    ok($CLASS->options()->{path} && $CLASS->options()->{'trinas-volume'}, '... and the others stay');
}
my $data = $CLASS->plugindata();
my $subdirs = PVE::Storage::Plugin->get_vtype_subdirs();
my @parts = PVE::Storage::APIVER() >= 17 ? qw(ct-vol vm-state vm-vol) : ();
is_deeply([sort grep { !$subdirs->{$_} } keys %{ $data->{content}->[0] }], \@parts, 'content that this version knows');
{
    local $subdirs->{import};
    delete local $subdirs->{import};
    ok(!$CLASS->plugindata()->{content}->[0]->{import}, 'no import where there is none');
}
is_deeply($data->{format}, [{ raw => 1, qcow2 => 1 }, 'raw'], 'formats');
is_deeply($data->{'sensitive-properties'}, {}, 'nothing is secret');

# The dialog of Proxmox VE 9.3 asks for what is neither hidden nor advanced, and for whatever is not optional.
{
    my ($options, $own) = ($CLASS->options(), $CLASS->properties());
    my $elsewhere = { %{ $data->{'advanced-properties'} }, %{ $data->{'hidden-properties'} } };
    my @asked = grep { !$elsewhere->{$_} || !$options->{$_}->{optional} } keys %$options;
    is($data->{meta}->{'display-name'}, 'trinas (replicated)', 'the name in the Add menu');
    is_deeply([sort @asked], [qw(content disable max-protected-backups nodes prune-backups trinas-mode trinas-volume)], 'asked at first sight');
    is_deeply([grep { !$own->{$_}->{title} || !$own->{$_}->{description} } keys %$own], [], 'each own property has a title and a description');
    is_deeply({ map { $_ => $own->{$_}->{default} } grep { defined($own->{$_}->{default}) } keys %$own },
        { 'trinas-formats' => 'raw', 'trinas-mode' => 'block' }, 'a default only where the form is to send it');
    is_deeply([grep { !$options->{$_} } keys %$own], [], 'every own property is an option');
}

# Proxmox's dialogs choose qcow2 if it is valid. An entry without the option stays as it was.
my $both = { raw => 1, qcow2 => 1 };
is_deeply($CLASS->get_formats({ 'trinas-formats' => 'raw', format => 'qcow2' }), { default => 'raw', valid => { raw => 1 } }, 'only raw');
is_deeply($CLASS->get_formats({ format => 'qcow2' }), { default => 'qcow2', valid => $both }, 'without the option');
is_deeply($CLASS->get_formats({ 'trinas-formats' => 'all' }), { default => 'raw', valid => $both }, 'all');
is_deeply($CLASS->get_formats({ 'trinas-mode' => 'block' }), { default => 'raw', valid => { raw => 1 } }, 'block mode implies raw');
is_deeply($CLASS->get_formats({ 'trinas-mode' => 'block', 'trinas-formats' => 'all' })->{valid}, $both, '... unless all are asked for');

my $made = $CLASS->check_config('vms', { content => 'images' }, 1, 1);
is($made->{path}, '/mnt/pve/vms', 'path');
is($made->{'trinas-volume'}, 'vms', 'volume');
is($made->{shared}, 1, 'shared');
is($made->{preallocation}, 'off', 'no preallocation');
$made = $CLASS->check_config('vms', { path => '/x', 'trinas-volume' => 'v', preallocation => 'falloc', shared => 0 }, 1, 1);
is_deeply([$made->@{qw(path trinas-volume preallocation shared)}], ['/x', 'v', 'falloc', 1], 'given values stay, but shared');
is_deeply([sort keys %{ $CLASS->check_config('vms', { disable => 1 }, 0, 1) }], ['disable', 'type'], 'an update sets only what it sets');
is($CLASS->check_config('vms', { shared => 0 }, 0, 1)->{shared}, 1, 'shared cannot be turned off');

SKIP: {
    skip('no real classes: set PVE_PERL', 5) if !$REAL;
    my $text = "trinas: vms\n\tcontent images\n\ttrinas-options soft,!\n\tsurprise 1\n\n"
        . "trinas: other\n\ttrinas-volume ../../etc\n\tcontent rootdir\n\nnfs: nas\n\tserver 192.0.2.1\n\texport /x\n\tcontent iso\n";
    my $cfg;
    my @warnings = warnings_of(sub { $cfg = PVE::Storage::Plugin->parse_config('storage.cfg', $text) });
    is(scalar(grep { m/surprise/ } @warnings), 1, 'an unknown key is told of');
    is($cfg->{ids}->{nas}->{server}, '192.0.2.1', 'the other storage is read');
    is($cfg->{ids}->{vms}->{path}, '/mnt/pve/vms', 'and so is ours');
    is($cfg->{ids}->{other}->{'trinas-volume'}, '../../etc', 'a strange volume is left to the agent');
    my $again = PVE::Storage::Plugin->parse_config('storage.cfg', PVE::Storage::Plugin->write_config('storage.cfg', $cfg));
    is_deeply($again->{ids}->{vms}, $cfg->{ids}->{vms}, 'written and read again');
}

is($made->{'trinas-formats'}, undef, 'reading storage.cfg sets no formats');
is($made->{'trinas-mode'}, undef, '... and no mode');
like(eval { $CLASS->check_config('vms', { 'trinas-mode' => 'block' }, 0, 1) } // $@, qr/fixed parameter/, 'the mode cannot be changed');

done_testing();
