package Trinas::Trim;

# SPDX-License-Identifier: MIT OR Apache-2.0

# pct fstrim activates and mounts a container's disks, and runs the fstrim on PATH for each
# (pve-container, PVE/CLI/pct.pm). A loop device over NFS refuses discards, and pct does not ask the
# storage. So this module puts a wrapper for fstrim on that process's PATH. This is a convenience: if pct
# changes, it finds the real fstrim and reports that the discard is not supported.

use strict;
use warnings;

my $FOLDER = '/usr/libexec/trinas/pct'; # contains only the wrapper

# prepare is called when a disk is activated. It does nothing in programs other than pct.
sub prepare {
    return if !$INC{'PVE/CLI/pct.pm'} || !defined($ENV{PATH}) || index($ENV{PATH}, "$FOLDER:") == 0;
    $ENV{PATH} = "$FOLDER:$ENV{PATH}"; ## no critic (RequireLocalizedPunctuationVars)
    return;
}

1;
