package Trinas::Trim;

# SPDX-License-Identifier: MIT OR Apache-2.0

# pct fstrim activates and mounts a container's disks, and runs fstrim on each, by that name (pve-container, PVE/CLI/pct.pm). A
# loop device over NFS refuses that, and no storage is asked. So that process gets another fstrim, which knows what to do then.
# This is a convenience: if pct changes, it finds the real fstrim and reports that the discard is not supported.

use strict;
use warnings;

my $FOLDER = '/usr/libexec/trinas/pct'; # has nothing else

# prepare is told that a disk is activated. It does nothing in other programs than pct.
sub prepare {
    return if !$INC{'PVE/CLI/pct.pm'} || !defined($ENV{PATH}) || index($ENV{PATH}, "$FOLDER:") == 0;
    $ENV{PATH} = "$FOLDER:$ENV{PATH}"; ## no critic (RequireLocalizedPunctuationVars)
    return;
}

1;
