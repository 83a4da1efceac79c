package Trinas::FakeVolume;

# What an agent answers about a volume with images, over the plain files below a folder: the mount and the volume are the
# same then. Snapshots are kept in the memory of the process that answers.

use strict;
use warnings;

use File::Path;
use JSON;

my $made = 0; # snapshots so far

# answers gives the function that Trinas::FakeAgent asks.
sub answers {
    my ($root) = @_;

    my $snaps = {}; # by image, then by name
    return sub {
        my ($method, $url, $body) = @_;
        return (200, []) if $url =~ m!\A/v1/(?:trash|volumes)(?:\?|\z)!;
        my ($what, $query) = $url =~ m!\A/v1/volumes/[^/]+/([^?]*)\??(.*)\z!;
        my ($path) = $query =~ m/\bpath=([^&]*)/ ? $1 =~ s/%(..)/chr(hex($1))/ger : $body->{path} // ($body->{paths} // [])->[0];
        my $file = "$root/" . ($path // '');
        return (200, [map { { path => substr($_, 1 + length($root)), size_bytes => -s $_, used_bytes => 0 } } glob("$root/images/*/*")])
            if $what eq 'images';
        if ($what eq 'provide') {
            File::Path::make_path(map { "$root/$_" } @{ $body->{folders} });
            return (200, { cluster => 'c1' });
        }
        return (200, { serving => JSON::true }) if $what eq 'service';
        return (404, { error => "image $path: no such image" }) if !-f $file;
        return (200, { path => $path, size_bytes => -s $file, file_bytes => -s $file, used_bytes => 0, ctime_sec => 7 }) if $what eq 'file';

        my $of = $snaps->{$path} //= {};
        my ($name) = $what =~ m!\Asnapshots/([^/]+)! ? $1 : $body->{name} // $body->{snapshot};
        return (404, { error => "image $path: no such snapshot" }) if defined($name) && !$of->{$name} && "$method $what" ne 'POST snapshots';
        if ("$method $what" eq 'POST snapshots') {
            return (409, { error => "image $path: there is a snapshot of that name already" }) if $of->{$name};
            my $nth = ++$made;
            $of->{$name} = { data => get($file), nth => $nth, opened => ".trinas-snapshots/7-$nth-$name" };
        } elsif ("$method $what" eq 'GET snapshots') {
            return (200, [map { { name => $_, path => $path, file => 7, size_bytes => length($of->{$_}->{data}),
                created => "2026-12-21T10:00:00.00$of->{$_}->{nth}Z" } } sort keys %$of]);
        } elsif ($method eq 'DELETE') {
            my @gone = defined($name) ? $name : keys %$of;
            unlink(map { "$root/$_->{opened}" } delete($of->@{@gone}));
        } elsif ($what =~ m!/open\z!) {
            put("$root/$of->{$name}->{opened}", $of->{$name}->{data});
            return (200, { path => $of->{$name}->{opened} });
        } elsif ($what eq 'rollback') {
            put($file, $of->{$name}->{data});
        } elsif ($what eq 'clone') {
            put("$root/$body->{to}", defined($name) ? $of->{$name}->{data} : get($file));
        }
        return (200, { was_active => JSON::false });
    };
}

sub get {
    my ($path) = @_;
    open(my $fh, '<', $path) or die "$path: $!\n";
    local $/ = undef;
    my $data = <$fh>;
    close($fh) or die "$path: $!\n";
    return $data // '';
}

sub put {
    my ($path, $data) = @_;
    File::Path::make_path($path =~ m!^(.*)/!);
    open(my $fh, '>', $path) or die "$path: $!\n";
    print $fh $data;
    close($fh) or die "$path: $!\n";
    return;
}

1;
