#!/usr/bin/perl

# Goal: images are activated for whoever may write them and for nobody else, every change to an image is
# made as a writer and leaves it as it was, and lists, sizes, export and import are as the volume has them.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use File::Path;
use File::Temp;
use IO::File;
use JSON;
use Test::More;
use Trinas::FakeAgent;
use Trinas::TestPVE qw($CLASS $REAL scfg warnings_of);

my $name = 'vm-100-disk-0.raw';
my $no_chain = '"chain":false';

# agent knows the files below a storage's path, and says for each activation whether the image was active before.
sub agent {
    my ($scfg, %opt) = @_;
    return Trinas::FakeAgent->new(answer => sub {
        my ($method, $path, $body) = @_;
        return $opt{over}->{$1}->@* if $path =~ m!/([a-z]+)(?:\?|$)! && $opt{over}->{$1};
        if ($path =~ m!/(?:de)?activate$!) {
            return (404, { error => "image $body->{path}: no such image" }) if !-e "$scfg->{path}/$body->{path}";
            return (200, { was_active => $opt{active} ? JSON::true : JSON::false });
        }
        if ($path =~ m!/file\?path=(.*)!) {
            (my $file = $1) =~ s/%2F/\//g;
            my $size = -s "$scfg->{path}/$file";
            return (404, { error => "file $file of volume \"vms\": no such image" }) if !defined($size);
            $size += $opt{lie} // 0;
            return (200, { path => $file, size_bytes => $size, file_bytes => $size, used_bytes => 4096, ctime_sec => 7 });
        }
        return (200, { serving => JSON::true });
    })->use_it();
}

sub dies {
    my ($code) = @_;
    return eval { $code->(); 1 } ? '' : $@;
}

# put makes a file of the storage.
sub put {
    my ($scfg, $file, $size) = @_;
    my $path = "$scfg->{path}/$file";
    File::Path::make_path($path =~ m!^(.*)/!);
    my $fh = IO::File->new($path, 'w') or die "$path: $!";
    $fh->truncate($size);
    return $path;
}

# activate_volume, deactivate_volume: what a guest writes
{
    my $scfg = scfg();
    my $agent = agent($scfg);
    put($scfg, $_, 4096)
        for "images/100/$name", 'images/100/base-100-disk-1.raw', 'images/100/vm-100-state-a.raw', 'images/101/vm-101-disk-0.qcow2',
        'a/b/101/vm-101-disk-0.qcow2', 'template/iso/x.iso';
    is($CLASS->activate_volume('vms', $scfg, "100/$name", undef, {}, {}), 1, 'activated');
    is($CLASS->deactivate_volume('vms', $scfg, "100/$name", undef, {}), 1, 'deactivated');
    is_deeply(
        $agent->asked(),
        [
            qq(POST activate {$no_chain,"path":"images/100/$name","wait_sec":39}),
            'GET service?wait_sec=4',
            qq(POST deactivate {$no_chain,"path":"images/100/$name","wait_sec":4}),
        ],
        'and the agent told, with bounded waits',
    );
    $CLASS->activate_volume('vms', $scfg, '100/base-100-disk-1.raw/101/vm-101-disk-0.qcow2', undef, {});
    $CLASS->activate_volume('vms', { %$scfg, 'snapshot-as-volume-chain' => 1, 'content-dirs' => { images => 'a/b' } },
        '101/vm-101-disk-0.qcow2', undef, {});
    is_deeply(
        $agent->asked(),
        [
            qq(POST activate {$no_chain,"path":"images/101/vm-101-disk-0.qcow2","wait_sec":39}),
            qq(POST activate {"chain":true,"path":"a/b/101/vm-101-disk-0.qcow2","wait_sec":39}),
        ],
        'a clone; snapshots as files',
    );

    $CLASS->activate_volume('vms', $scfg, '100/vm-100-state-a.raw', undef, {});
    is_deeply($agent->asked(), [qq(POST activate {$no_chain,"path":"images/100/vm-100-state-a.raw","wait_sec":39})], "a guest's saved state");

    {
        local $ENV{PVE_MIGRATED_FROM} = 'n2';
        $CLASS->activate_volume('vms', $scfg, "100/$name", undef, {});
        like($agent->asked()->[0], qr/\APOST activate\?migrated_from=n2 /, "a live migration names its source");
    }
    {
        local $0 = 'task UPID:n1:0000A1B2:0012C3D4:6955A0F0:vzdump::root@pam:';
        $CLASS->activate_volume('vms', $scfg, "100/$name", undef, {});
        like($agent->asked()->[0], qr/\APOST activate\?task=vzdump /, 'a task names its type');
    }

    # what is only read: it must be there, and the volume usable
    put($scfg, 'images/100/vm-100-disk-2.qcow2', 4096);
    for my $read (['iso/x.iso'], ['100/base-100-disk-1.raw'], ['100/vm-100-disk-2.qcow2', 'snap1']) {
        $CLASS->activate_volume('vms', $scfg, @$read);
        my @asked = map { s/path=.*//r } @{ $agent->asked() };
        is_deeply(\@asked, ['GET service?wait_sec=34', 'GET file?'], "$read->[0]: not recorded");
        $CLASS->deactivate_volume('vms', $scfg, @$read);
        is_deeply($agent->asked(), [], "$read->[0]: nothing to release");
    }
    is(dies(sub { $CLASS->activate_volume('vms', $scfg, 'iso/none.iso') }),
        "cannot activate volume 'vms:iso/none.iso': file template/iso/none.iso of volume \"vms\": no such image\n", 'no such file');

    $agent = agent($scfg, over => { activate => [503, { error => 'this node is cut off: reaches none', hint => 'see trinas status' }],
            deactivate => [504, { error => 'no primary' }] });
    is(dies(sub { $CLASS->activate_volume('vms', $scfg, "100/$name") }),
        "cannot activate volume 'vms:100/$name': this node is cut off: reaches none: see trinas status\n", 'cut off: the reason');
    is_deeply([warnings_of(sub { is($CLASS->deactivate_volume('vms', $scfg, "100/$name"), 1, 'a stop never fails') })],
        ["if volume 'vms:100/$name' is active on this node, it stays active: no primary\n"], '... but tells');
    $agent = agent($scfg, over => { deactivate => [404, { error => 'no such image' }] });
    is_deeply([warnings_of(sub { $CLASS->deactivate_volume('vms', $scfg, "100/$name") })], [], 'an image that is gone');
}

# list_images
{
    my $scfg = scfg();
    my @images = (
        { path => 'images/100/vm-100-disk-0.raw', size_bytes => 1 << 40, used_bytes => 4096, ctime_sec => 1700000000 },
        { path => 'images/101/vm-101-disk-0.qcow2', size_bytes => 2, used_bytes => 1, ctime_sec => 0, parent => '../100/base-100-disk-1.raw' },
        { path => 'images/101/snap-a-vm-101-disk-0.qcow2', size_bytes => 2, used_bytes => 1 },
        { path => 'images/101/odd.qcow2', size_bytes => 'x', used_bytes => {}, damage => 'it is none', parent => "../a b" },
        { path => 'images/abc/vm-1-disk-0.raw', size_bytes => 1, used_bytes => 1 },
        { path => 'images/102/with space.raw', size_bytes => 1, used_bytes => 1 },
    );
    my $agent = agent($scfg, over => { images => [200, \@images] });
    my $all = $CLASS->list_images('vms', $scfg);
    is_deeply(
        $all,
        [
            { volid => 'vms:100/vm-100-disk-0.raw', format => 'raw', size => 1 << 40, used => 4096, vmid => 100, parent => undef, ctime => 1700000000 },
            { volid => 'vms:100/base-100-disk-1.raw/101/vm-101-disk-0.qcow2', format => 'qcow2', size => 2, used => 1, vmid => 101,
                parent => '../100/base-100-disk-1.raw' },
            { volid => 'vms:101/odd.qcow2', format => 'invalid', size => 0, used => 0, vmid => 101, parent => undef },
        ],
        'all images',
    );
    is_deeply($agent->asked(), ['GET images?folder=images'], 'asked once');
    is(scalar(@{ $CLASS->list_images('vms', $scfg, 100) }), 1, 'of a guest');
    is_deeply($agent->asked(), ['GET images?folder=images&vmid=100'], '... which the agent filters');
    is_deeply([map { $_->{volid} } @{ $CLASS->list_images('vms', $scfg, 7, ['vms:101/odd.qcow2', 'vms:1/none.raw']) }],
        ['vms:101/odd.qcow2'], 'of a list');
    my @many = map { { path => "images/$_/vm-$_-disk-0.qcow2", size_bytes => 5, used_bytes => 1 } } 1 .. 5000;
    $agent = agent($scfg, over => { images => [200, \@many] });
    is(scalar(@{ $CLASS->list_images('vms', $scfg) }), 5000, 'many');
}

# volume_size_info
{
    my $scfg = scfg();
    my $agent = agent($scfg);
    put($scfg, "images/100/$name", 8192);
    is_deeply([$CLASS->volume_size_info($scfg, 'vms', "100/$name", 5)], [8192, 'raw', 4096, undef, 7], 'list');
    is(scalar($CLASS->volume_size_info($scfg, 'vms', "100/$name", 5)), 8192, 'size');
    like(dies(sub { $CLASS->volume_size_info($scfg, 'vms', '100/vm-100-disk-9.raw', 5) }), qr/no such image/, 'none');
}

# changes to an image
sub change_ok {
    my ($what, $code, %opt) = @_;
    my $scfg = scfg($opt{chain} ? ('snapshot-as-volume-chain' => 1) : ());
    my $path = put($scfg, "images/100/" . ($opt{name} // $name), 8192);
    my $agent = agent($scfg, active => $opt{active});
    my $res;
    my $error;
    my @warnings = warnings_of(sub { $error = dies(sub { $res = $code->($scfg) }) });
    is($error, $opt{error} // '', "$what: outcome");
    is_deeply(\@warnings, [], "$what: no warnings");
    my @asked = map { s/^POST //r =~ s/,"wait_sec.*//r =~ s/\{"chain":(true|false),"path":"images\//$1 eq 'true' ? 'all of ' : ''/er =~ s/"//gr }
        grep { m/^POST/ } @{ $agent->asked() };
    is_deeply(\@asked, $opt{asked}, "$what: activations");
    return $opt{then} ? $opt{then}->($scfg, $res, $path) : $res;
}

change_ok('free', sub { $CLASS->free_image('vms', $_[0], "100/$name", undef, 'raw') }, asked => ["activate 100/$name"],
    then => sub { ok(!-e $_[2], 'free: gone') });
change_ok('resize', sub { $CLASS->volume_resize($_[0], 'vms', "100/$name", 16384, 0) },
    asked => ["activate 100/$name", "deactivate 100/$name"], then => sub { is(-s $_[2], 16384, 'resize: larger') });
change_ok('resize while it runs', sub { is($CLASS->volume_resize($_[0], 'vms', "100/$name", 16384, 1), 1, 'left to QEMU') }, asked => []);
change_ok('rename', sub { $CLASS->rename_volume($_[0], 'vms', "100/$name", 101, 'vm-101-disk-0.raw') },
    asked => ["activate 100/$name", 'deactivate 101/vm-101-disk-0.raw'],
    then => sub { is($_[1], 'vms:101/vm-101-disk-0.raw', 'rename: its name') });
change_ok('base', sub { $CLASS->create_base('vms', $_[0], "100/$name") },
    asked => ["activate 100/$name", 'deactivate 100/base-100-disk-0.raw'],
    then => sub { is($_[1], '100/base-100-disk-0.raw', 'base: its name') })
    if !$REAL; # asks qemu-img and chattr
change_ok('snapshot of a guest that runs', sub { $CLASS->volume_snapshot($_[0], 'vms', '100/vm-100-disk-7.qcow2', 's') }, name => 'vm-100-disk-7.qcow2',
    active => 1, chain => 1, asked => ['activate all of 100/vm-100-disk-7.qcow2', 'activate all of 100/vm-100-disk-7.qcow2'])
    if !$REAL && PVE::Storage::APIVER() >= 12;
change_ok('rollback that fails', sub { $CLASS->volume_snapshot_rollback($_[0], 'vms', '100/vm-100-disk-7.qcow2', 's') }, name => 'vm-100-disk-7.qcow2',
    asked => ['activate 100/vm-100-disk-7.qcow2', 'deactivate 100/vm-100-disk-7.qcow2'], error => "can't roll back\n")
    if !$REAL;
change_ok('delete of a snapshot while it runs', sub { $CLASS->volume_snapshot_delete($_[0], 'vms', '100/vm-100-disk-7.qcow2', 's', 1) }, name => 'vm-100-disk-7.qcow2',
    active => 1, asked => ['activate 100/vm-100-disk-7.qcow2', 'activate 100/vm-100-disk-7.qcow2']);

{
    my $scfg = scfg();
    my $agent = agent($scfg, over => { activate => [404, { error => 'no such image' }] });
    like(join('', warnings_of(sub { $CLASS->free_image('vms', $scfg, "100/$name") })), qr/does not exist/, 'free of nothing: a warning');
    my $path = put($scfg, "images/100/$name", 8192);
    $agent = agent($scfg, over => { activate => [503, { error => 'cut off' }] });
    is(dies(sub { $CLASS->free_image('vms', $scfg, "100/$name") }), "cannot change volume '100/$name': cut off\n", 'free while cut off');
    ok(-e $path, '... removes nothing');
}

# The oldest snapshot of a guest that runs, with snapshots as files of their own: QEMU has written the image into
# the snapshot, which then takes its place.
SKIP: {
    skip('this version keeps snapshots inside of images', 3) if PVE::Storage::APIVER() < 12;
    my $scfg = scfg('snapshot-as-volume-chain' => 1);
    my $disk = 'vm-100-disk-7.qcow2';
    my $path = put($scfg, "images/100/$disk", 4096);
    put($scfg, "images/100/snap-a-$disk", 8192);
    my $agent = agent($scfg, active => 1);
    my @warnings = warnings_of(sub { $CLASS->volume_snapshot_delete($scfg, 'vms', "100/$disk", 'current', 1) });
    is_deeply(\@warnings, [], 'the oldest snapshot goes without a warning');
    is_deeply([grep { m/deactivate/ } @{ $agent->asked() }], [], '... and the guest may go on to write');
    $CLASS->rename_snapshot($scfg, 'vms', "100/$disk", 'a', 'current');
    is(-s $path, 8192, '... to what was the snapshot');
}

# formats: refused before anything is made
{
    my $scfg = scfg();
    my $agent = agent($scfg);
    my $in = File::Temp->new();
    for my $case (
        ['alloc vmdk', sub { $CLASS->alloc_image('vms', $scfg, 100, 'vmdk', undef, 4096) }, 'vmdk: use qcow2'],
        ['alloc subvol', sub { $CLASS->alloc_image('vms', $scfg, 100, 'subvol', undef, 0) }, 'subvol: use raw, with a size (as in vms:8)'],
        ['import vmdk', sub { $CLASS->volume_import($scfg, 'vms', $in, '100/vm-100-disk-0.vmdk', 'vmdk+size', undef, undef, 1) }, 'vmdk: use qcow2'],
        ['import subvol', sub { $CLASS->volume_import($scfg, 'vms', $in, '100/subvol-100-disk-0.subvol', 'tar+size') },
            'subvol: use raw, with a size (as in vms:8)'],
    ) {
        my ($what, $code, $error) = @$case;
        my $died;
        is_deeply([warnings_of(sub { $died = dies($code) })], [], "$what: no warnings");
        is($died, "storage 'vms' cannot have images of format $error\n", "$what: refused");
    }
    my $path = put($scfg, "images/100/$name", 4096);
    is(dies(sub { $CLASS->rename_volume($scfg, 'vms', "100/$name", 101, 'vm-101-disk-0.qcow2') }),
        "volume 'vms:100/$name' cannot be called 'vm-101-disk-0.qcow2': it is of format raw\n", 'rename to another format');
    is_deeply([glob("$scfg->{path}/images/*/*")], [$path], 'nothing was made');
    is_deeply($agent->asked(), [], 'and nobody asked');
}

# volume_export, volume_import
{
    my $scfg = scfg();
    my $agent = agent($scfg);
    my $path = put($scfg, "images/100/$name", 1 << 20);
    my $out = File::Temp->new();
    $CLASS->volume_export($scfg, 'vms', $out, "100/$name", 'raw+size');
    is(-s $out->filename, 8 + (1 << 20), 'exported');
    my $in = IO::File->new($out->filename, 'r') or die $!;
    is($CLASS->volume_import($scfg, 'vms', $in, '101/vm-101-disk-0.raw', 'raw+size'), 'vms:101/vm-101-disk-0.raw', 'imported');
    is(-s "$scfg->{path}/images/101/vm-101-disk-0.raw", 1 << 20, '... whole');

    truncate($out->filename, 1000 + 8);
    seek($in, 0, 0);
    like(dies(sub { $CLASS->volume_import($scfg, 'vms', $in, '102/vm-102-disk-0.raw', 'raw+size') }),
        qr/^import of volume 'vms:102.*announced with 1024 KiB, and 1 KiB came/, 'a stream that breaks off');
    ok(!-e "$scfg->{path}/images/102/vm-102-disk-0.raw", '... leaves nothing');

    SKIP: {
        skip('this version imports images only', 2)
            if PVE::Storage::APIVER() < 13;
        $agent = agent($scfg, lie => 512);
        seek($in, 0, 0);
        File::Path::make_path("$scfg->{path}/template/iso");
        like(dies(sub { $CLASS->volume_import($scfg, 'vms', $in, 'iso/y.iso', 'raw+size') }),
            qr/it has 1000 bytes here, and 1512 in the volume/, 'another size in the volume');
        ok(!-e "$scfg->{path}/template/iso/y.iso", '... leaves nothing');
    }

    my $looks = 0;
    $agent = Trinas::FakeAgent->new(answer => sub {
        my ($method, $path) = @_;
        return (200, $path =~ m!/file! ? { size_bytes => 1000 * ++$looks } : { serving => JSON::true });
    })->use_it();
    like(dies(sub { $CLASS->volume_export($scfg, 'vms', File::Temp->new(), "100/$name", 'raw+size') }),
        qr/had 1000 bytes when its export began and has 2000 now/, 'resized meanwhile');
}

# as the directory storage has them
SKIP: {
    skip('the real class has its own tests', 6) if $REAL;
    my $scfg = scfg();
    my $agent = agent($scfg);
    is($CLASS->get_volume_notes($scfg, 'vms', 'backup/x'), 'notes of dir', 'get_volume_notes');
    is($CLASS->update_volume_notes($scfg, 'vms', 'backup/x', 'y'), 'notes to dir', 'update_volume_notes');
    is($CLASS->get_volume_attribute($scfg, 'vms', 'backup/x', 'notes'), 'notes of dir', 'get_volume_attribute');
    is($CLASS->update_volume_attribute($scfg, 'vms', 'backup/x', 'notes', 'y'), 'attribute to dir', 'update_volume_attribute');
    is($CLASS->get_import_metadata($scfg, 'import/x', 'vms'), 'metadata of dir', 'get_import_metadata');
    is($CLASS->volume_qemu_snapshot_method('vms', $scfg, '100/x.qcow2'), 'method of dir', 'volume_qemu_snapshot_method');
}

done_testing();
