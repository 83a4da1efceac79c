#!/usr/bin/perl

# Goal: whatever is broken, every method that Proxmox calls ends in time and says why in one line, and none looks
# at a file while the volume has no primary: it would hang in the kernel. Method: the methods of Proxmox's classes
# that look at files are replaced by ones that tell; then each of the plugin's is called, with an agent that is
# stopped, frozen, without a majority or cut off, and with a full disk.
#
# The limits are made short where they are waited for; FULL_LIMITS=1 leaves them as they are shipped (17 minutes).
# prove -v shows each method's time. With TRINAS_SOCKET an agent without a majority is asked instead
# (agent/plugin_test.go).

use strict;
use warnings;

use FindBin;
use lib "$FindBin::Bin/lib";

use B;
use JSON;
use List::Util qw(min);
use Test::More;
use Time::HiRes qw(sleep);
use Trinas::FakeAgent;
use Trinas::TestPVE qw($CLASS $REAL @MOUNTS scfg took warnings_of);

my $limit = $Trinas::Volume::LIMIT;
cmp_ok($limit->{status}, '<', 0.1, 'status for pvestatd: under 100 ms');
cmp_ok($limit->{check}, '<=', 1, 'check_connection: 1 s');
cmp_ok($limit->{provide}, '<', 60, 'the hooks: within the lock of storage.cfg');
cmp_ok(2 * $limit->{claim} + $limit->{primary} + $limit->{check}, '<', 60, 'changes: within the lock of a storage');

my $live = $ENV{TRINAS_SOCKET};
my $full = $ENV{FULL_LIMITS} || $live;
my $most = $full ? 60 : 15; # seconds that a method may take: for ever is what it must not
my %short = map { $_ => min($limit->{$_}, $_ eq 'activate' ? 2 : 0.3) } keys %$limit;
my %long = ((map { $_ => 60 } keys %$limit), activate => 180); # for agents that answer, on a busy machine too

$limit->{check} = 60 if $live; # its reasons are looked at

my @looked; # methods of Proxmox's that would have looked at files
{
    no strict 'refs'; ## no critic (ProhibitNoStrict)
    no warnings 'redefine'; ## no critic (ProhibitNoWarnings)
    for my $method (@Trinas::Directory::ID_FIRST, @Trinas::Directory::CONFIGURATION_FIRST,
        qw(activate_storage activate_volume list_images status)) {
        for my $class (grep { defined(&{"${_}::$method"}) } qw(PVE::Storage::Plugin PVE::Storage::DirPlugin)) {
            *{"${class}::$method"} = sub { push @looked, $method; die "write: No space left on device\n" };
        }
    }
}

my $scfg = scfg();
my @mounted = (['127.0.0.1:/vms', $scfg->{path}, 'nfs']);
my ($image, $other, $raw) = ('100/vm-100-disk-0.qcow2', '101/vm-101-disk-0.qcow2', '100/vm-100-disk-0.raw');

# Methods of the plugin that ask the agent alone.
my $asking = {
    activate_storage => sub { $CLASS->activate_storage('vms', $scfg, {}) },
    'activate_storage, before the mount' => sub { @MOUNTS = (); $CLASS->activate_storage('vms', $scfg, {}) },
    'activate_storage by pvestatd' => sub { local $0 = 'pvestatd'; $CLASS->activate_storage('vms', $scfg, {}) },
    activate_volume => sub { $CLASS->activate_volume('vms', $scfg, $image) },
    'activate_volume of an ISO' => sub { $CLASS->activate_volume('vms', $scfg, 'iso/x.iso') },
    'activate_volume of a raw snapshot' => sub { $CLASS->activate_volume('vms', $scfg, $raw, 'a') },
    'clone_image, raw' => sub { $CLASS->clone_image($scfg, 'vms', $raw, 101, 'a') },
    'path of a raw snapshot' => sub { $CLASS->path($scfg, $raw, 'vms', 'a') },
    'volume_rollback_is_possible, raw' => sub { $CLASS->volume_rollback_is_possible($scfg, 'vms', $raw, 'a') },
    'volume_snapshot, raw' => sub { $CLASS->volume_snapshot($scfg, 'vms', $raw, 'a') },
    'volume_snapshot, raw, of a backup' => sub { $CLASS->volume_snapshot($scfg, 'vms', $raw, 'vzdump') },
    'volume_snapshot_delete, raw' => sub { $CLASS->volume_snapshot_delete($scfg, 'vms', $raw, 'a') },
    'volume_snapshot_info, raw' => sub { $CLASS->volume_snapshot_info($scfg, 'vms', $raw) },
    'volume_snapshot_rollback, raw' => sub { $CLASS->volume_snapshot_rollback($scfg, 'vms', $raw, 'a') },
    check_connection => sub { $CLASS->check_connection('vms', $scfg) },
    deactivate_storage => sub { $CLASS->deactivate_storage('vms', $scfg, {}) },
    deactivate_volume => sub { $CLASS->deactivate_volume('vms', $scfg, $image) },
    get_identity => sub { $CLASS->get_identity($scfg, 'vms') },
    list_images => sub { $CLASS->list_images('vms', $scfg) },
    on_add_hook => sub { $CLASS->on_add_hook('vms', $scfg) },
    on_delete_hook => sub { $CLASS->on_delete_hook('vms', $scfg) },
    on_update_hook_full => sub { $CLASS->on_update_hook_full('vms', $scfg, { content => { iso => 1 } }, [], {}) },
    status => sub { $CLASS->status('vms', $scfg, {}) },
    'status for pvestatd' => sub { local $0 = 'pvestatd'; $CLASS->status('vms', $scfg, {}) },
    'volume_size_info of an image' => sub { $CLASS->volume_size_info($scfg, 'vms', $image, 5) },
};

# A live agent may say where a disk is without a primary: QEMU then waits for one itself.
$asking->{'qemu_blockdev_options, NBD'} = sub { $CLASS->qemu_blockdev_options({ %$scfg, 'trinas-disks' => 'nbd' }, 'vms', $raw, '10.0', {}) }
    if !$live && PVE::Storage::APIVER() >= 12;

# Those that look at files, if they may.
my $looking = {
    alloc_image => sub { $CLASS->alloc_image('vms', $scfg, 100, 'raw', undef, 1024) },
    clone_image => sub { $CLASS->clone_image($scfg, 'vms', '100/base-100-disk-0.qcow2', 101) },
    create_base => sub { $CLASS->create_base('vms', $scfg, $image) },
    free_image => sub { $CLASS->free_image('vms', $scfg, $image, 0, 'qcow2') },
    get_import_metadata => sub { $CLASS->get_import_metadata($scfg, 'import/x.ova', 'vms') },
    get_volume_attribute => sub { $CLASS->get_volume_attribute($scfg, 'vms', 'backup/x.vma', 'notes') },
    get_volume_notes => sub { $CLASS->get_volume_notes($scfg, 'vms', 'backup/x.vma') },
    list_volumes => sub { $CLASS->list_volumes('vms', $scfg, undef, ['iso']) },
    prune_backups => sub { $CLASS->prune_backups($scfg, 'vms', { 'keep-last' => 1 }, 100, 'qemu', 1) },
    qemu_blockdev_options => sub { $CLASS->qemu_blockdev_options($scfg, 'vms', $image, '10.0', {}) },
    rename_snapshot => sub { $CLASS->rename_snapshot($scfg, 'vms', $image, 'a', 'b') },
    rename_volume => sub { $CLASS->rename_volume($scfg, 'vms', $image, 101) },
    update_volume_attribute => sub { $CLASS->update_volume_attribute($scfg, 'vms', 'backup/x.vma', 'notes', 'x') },
    update_volume_notes => sub { $CLASS->update_volume_notes($scfg, 'vms', 'backup/x.vma', 'x') },
    volume_export => sub { $CLASS->volume_export($scfg, 'vms', \*STDERR, $image, 'raw+size') },
    volume_import => sub { $CLASS->volume_import($scfg, 'vms', \*STDIN, $other, 'qcow2+size', undef, undef, 1) },
    volume_resize => sub { $CLASS->volume_resize($scfg, 'vms', $image, 4096, 0) },
    volume_rollback_is_possible => sub { $CLASS->volume_rollback_is_possible($scfg, 'vms', $image, 'a') },
    volume_size_info => sub { $CLASS->volume_size_info($scfg, 'vms', 'iso/x.iso', 5) },
    volume_snapshot => sub { $CLASS->volume_snapshot($scfg, 'vms', $image, 'a') },
    volume_snapshot_delete => sub { $CLASS->volume_snapshot_delete($scfg, 'vms', $image, 'a', 0) },
    volume_snapshot_info => sub { $CLASS->volume_snapshot_info($scfg, 'vms', $image) },
    volume_snapshot_rollback => sub { $CLASS->volume_snapshot_rollback($scfg, 'vms', $image, 'a') },
};
delete $looking->{$_} for grep { !PVE::Storage::DirPlugin->can($_) } keys %$looking; # not in this version
is_deeply(
    [sort keys %$looking],
    [sort grep { PVE::Storage::DirPlugin->can($_) } @Trinas::Directory::ID_FIRST, @Trinas::Directory::CONFIGURATION_FIRST],
    'every method that looks at files is called',
);

# What else Proxmox's base class has, which looks at no file, or is no method of a storage. A version may have new
# ones: whoever finds them here looks whether they belong to Trinas::Directory.
if ($REAL) {
    my @other = qw(
        add_sensitive_properties_to_schema cluster_lock_storage config_aware_base_mkdir content_hash_to_string decode_value
        default_format dirs_hash_to_string encode_value file_size_info filesystem_path find_free_diskname get_format_extension
        get_formats get_next_vm_diskname get_parsed_format get_subdir get_vtype_subdirs guest_volume_vtype import_raw_stream
        is_hint_supported is_valid_format map_volume new_backup_provider on_update_hook parse_config parse_lvm_name parse_name_dir
        parse_section_header parse_volname parse_volume_id path preallocation_cmd_opt preallocation_cmd_option private
        read_common_header sensitive_properties storage_can_replicate storage_has_feature unmap_volume valid_content_types
        validate_prune_backups verify_content verify_dir_override verify_format verify_hints verify_options verify_path
        verify_portal_dns verify_server volname_for_format volname_with_format volume_export_formats volume_has_feature
        volume_import_formats volume_qemu_snapshot_method volume_snapshot_needs_fsfreeze write_common_header
    );
    my %known = map { $_ => 1 } keys %$asking, keys %$looking, @other;
    no strict 'refs'; ## no critic (ProhibitNoStrict)
    my @own = grep { m/^[a-z]/ && defined(&{"PVE::Storage::Plugin::$_"}) } keys %PVE::Storage::Plugin::;
    @own = grep { B::svref_2object(\&{"PVE::Storage::Plugin::$_"})->GV->STASH->NAME =~ m/\A(?:PVE::Storage::Plugin|main)\z/ } @own;
    is_deeply([grep { !$known{$_} } sort @own], [], "no method of Proxmox's is overlooked");
}

# without gives an agent that knows of no primary: it waits for one as long as it is asked to.
sub without {
    my ($cut_off) = @_;
    my $reason = 'volume "vms" has no primary yet';
    return Trinas::FakeAgent->new(answer => sub {
        my ($method, $path, $body) = @_;
        my ($wait) = $path =~ m/wait_sec=(\d+)\z/;
        $wait //= $body->{wait_sec} // ($path =~ m/provide/ ? 20 : $path =~ m/images|file/ ? 4 : 0);
        sleep($wait) if $full && !$cut_off;
        return (200, { cluster => 'c1', id => 9, serving => JSON::false, cut_off => $cut_off, reason => $reason })
            if $path =~ m!/service!;
        return (409, { error => $reason, hint => 'see trinas status' });
    });
}

my $states = {
    stopped => sub { Trinas::FakeAgent->new(how => 'absent') },
    frozen => sub { Trinas::FakeAgent->new(how => 'frozen') },
    'no majority' => sub { without(JSON::false) },
    'cut off' => sub { without(JSON::true) },
};
if ($live) {
    $states = { live => sub { return bless { socket => $live }, 'Trinas::FakeAgent' } };
    $scfg->@{ 'trinas-volume', 'trinas-cluster' } = ($ENV{TRINAS_VOLUME}, undef);
    $mounted[0]->[0] = "127.0.0.1:/$ENV{TRINAS_VOLUME}";
}

my $seconds = {}; # by method and state

# outcome runs a method and gives what it died with; it must have ended in time.
sub outcome {
    my ($state, $name, $code) = @_;
    @MOUNTS = @mounted;
    @looked = ();
    my $died;
    warnings_of(sub { $seconds->{$name}->{$state} = took(sub { $died = eval { $code->(); 1 } ? '' : $@ }) });
    cmp_ok($seconds->{$name}->{$state}, '<', $most, "$state: $name: ends");
    return $died;
}

# These never die: a guest's stop and pvestatd's round go on. And who the volume is needs no primary.
my $never = qr/\A(?:deactivate_\w+|on_delete_hook|status.*)\z/;
my $without_primary = qr/\A(?:activate_storage by pvestatd|get_identity)\z/;

for my $state (sort keys %$states) {
    my $agent = $states->{$state}->()->use_it();
    %$limit = $state eq 'frozen' ? %short : %long if !$full;
    my $all = { %$asking, %$looking };
    for my $name (sort keys %$all) {
        my $died = outcome($state, $name, $all->{$name});
        next if $name eq 'check_connection' && $died eq ''; # it leaves an election to activate_storage
        my $fine = $name =~ $never || $name =~ $without_primary && $state !~ m/stopped|frozen/;
        like($died, $fine ? qr/\A\z/ : qr/\A[^\n]+\n\z/, "$state: $name: " . ($fine ? 'goes on' : 'one line'));
        is_deeply(\@looked, [], "$state: $name: looks at no file");
        like($died, qr/reaches \S+ of the 3 nodes/, "$state: $name: the reason") if $live && ($looking->{$name} || $name =~ m/, raw/);
    }
}

# A full disk: the volume can be used, and files cannot be written. The same shows that each method would look.
if (!$live) {
    %$limit = %long;
    my $agent = Trinas::FakeAgent->new()->use_it();
    for my $name (sort keys %$looking) {
        is(outcome('full disk', $name, $looking->{$name}), "write: No space left on device\n", "full disk: $name: the reason");
        is_deeply(\@looked, [$name], "full disk: $name: has looked");
    }
}

my @columns = sort keys %{ $seconds->{alloc_image} };
note(sprintf('%-36s' . '%12s' x @columns, 'seconds', @columns));
for my $name (sort keys %$seconds) {
    note(sprintf('%-36s' . '%12s' x @columns, $name, map { defined($_) ? sprintf('%.2f', $_) : '' } $seconds->{$name}->@{@columns}));
}

done_testing();
