package Trinas::WriteCache;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Decides whether a disk gets the agent's write cache. Proxmox tells a plugin neither the disk's cache mode
# nor its guest, so this reads the guests' configurations. In doubt there is no cache.

use strict;
use warnings;

use Trinas::Names;
use Trinas::Users;

# is_wanted tells whether the storage allows a cache, and exactly one drive has the volume, with
# cache=writeback. A second user would not see the cached writes.
#
# A pending change must agree too, because Proxmox records a drive there before it hot-plugs it.
sub is_wanted {
    my ($scfg, $storeid, $volname) = @_;

    return 0 if !$scfg->{'trinas-write-cache'};
    my $file = Trinas::Names::file_name($volname);
    my %drives;
    # During a live migration, the configuration is still in the source node's directory.
    for my $node (Trinas::Users::entries($Trinas::Users::NODES, qr/\A[^.]/)) {
        for my $config (Trinas::Users::entries("$node/qemu-server", qr/\A[0-9]+\.conf\z/)) {
            my @sections = grep { !m/\A\[/ || m/\A\[PENDING\]/i } split(/^(?=\[)/m, Trinas::Users::content($config) // '');
            for my $line (map { split(/\n/) } @sections) {
                next if !grep { Trinas::Names::file_name($_) eq $file } Trinas::Users::attached($line, $storeid);
                my ($drive, @options) = split(/[\s,]+/, $line =~ s/:/ /r);
                return 0 if !grep { $_ eq 'cache=writeback' } @options;
                $drives{"$config $drive"} = 1;
            }
        }
    }
    return keys(%drives) == 1;
}

1;
