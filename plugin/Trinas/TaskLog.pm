package Trinas::TaskLog;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Adds lines to the log of a Proxmox task. No task fails because of them.

use strict;
use warnings;

use List::Util qw(first);

use Trinas::Agent;
use Trinas::Volume;

# list_of gives the entries of one of the agent's lists, or undef if it does not answer.
sub list_of {
    my ($scfg, $path, $query) = @_;

    my $got = Trinas::Agent::ask($scfg, 'GET', $path, query => $query, limit => $Trinas::Volume::LIMIT->{remark});
    return ref($got->{answer}) eq 'ARRAY' ? [grep { ref($_) eq 'HASH' } @{ $got->{answer} }] : undef;
}

my %asked; # by process and storage; a task is a process of its own

# warn_if_degraded says once in each task that a volume lacks some of its redundancy. It does not use Proxmox's log_warn:
# the task would end with "WARNINGS: 1", which API clients can take for a failure.
sub warn_if_degraded {
    my ($scfg, $storeid) = @_;

    return if $asked{"$$ $storeid"}++;
    my $volume = first { ($_->{name} // '') eq $scfg->{'trinas-volume'} } @{ list_of($scfg, '/v1/volumes') // [] };
    my $reason = eval { @{ $volume->{replicas} } > 1 && $volume->{margin}->{reason} } or return;
    warn "WARN: storage '$storeid' is degraded: " . Trinas::Agent::one_line($reason) . ": see trinas health\n";
    return;
}

# tell_of_trash runs $remove, which removes the image at a path of the volume, and gives its result. If that has put the
# image into the trash, it prints how to get it back.
sub tell_of_trash {
    my ($scfg, $volid, $path, $remove) = @_;

    my $volume = $scfg->{'trinas-volume'};
    my $trashed = sub {
        my $all = list_of($scfg, '/v1/trash', { volume => $volume });
        return $all && [grep { ($_->{path} // '') eq $path && defined($_->{id}) } @$all];
    };
    my $before = $trashed->();
    my $result = $remove->();
    return $result if !$before;

    my %is_older = map { $_->{id} => 1 } @$before;
    my $disk = first { !$is_older{ $_->{id} } } @{ $trashed->() // [] } or return $result;
    my $until = ($disk->{expires} // '') =~ s/T(\d\d:\d\d)[\d:.]*/ $1 /r =~ s/Z\z/UTC/r;
    my $guest = defined($disk->{guest}) ? "; trinas restore $disk->{guest} --trash brings back a removed guest" : '';
    print Trinas::Agent::one_line("$volid is in the trash until $until, unless the volume runs short of space: "
            . "trinas trash restore $volume $disk->{id} brings it back$guest"), "\n";
    return $result;
}

1;
