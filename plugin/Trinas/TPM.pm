package Trinas::TPM;

# SPDX-License-Identifier: MIT OR Apache-2.0

# At a TPM's first start, swtpm_setup removes the empty state file, and creates another of the same name
# (swtpm, swtpm_backend_file.c). That one would have no snapshots and no activation, and so no fencing.
#
# Proxmox maps the state's volume, and then runs the swtpm_setup on PATH (qemu-server, start_swtpm). So this
# module puts a wrapper on that process's PATH, which keeps the file. Proxmox still chooses all options.

use strict;
use warnings;

our $DIRECTORY = '/usr/libexec/trinas/tpm'; # contains only the wrapper

# prepare is called when a volume is mapped. pct starts no VM, and needs Trinas::Trim's directory to come first.
sub prepare {
    return if $INC{'PVE/CLI/pct.pm'} || !defined($ENV{PATH}) || index($ENV{PATH}, "$DIRECTORY:") == 0;
    $ENV{PATH} = "$DIRECTORY:$ENV{PATH}"; ## no critic (RequireLocalizedPunctuationVars)
    return;
}

1;
