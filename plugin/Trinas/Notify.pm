package Trinas::Notify;

# SPDX-License-Identifier: MIT OR Apache-2.0

# Passes the agent's alerts to Proxmox's notifications and to its cluster log. trinas-alert.service calls these functions,
# each in a process of its own, with JSON on standard input. They die if Proxmox refuses.

use strict;
use warnings;

use JSON;

use PVE::Cluster;

sub input {
    local $/ = undef;
    return decode_json(readline(STDIN));
}

# notify sends one notification: severity, subject and body. Its type is that of root's mail, so that the matchers for
# earlier releases still apply.
sub notify {
    require PVE::INotify;
    require PVE::Notify;

    my $message = input();
    PVE::Cluster::cfs_update(1);
    my $fields = { type => 'system-mail', source => 'trinas', hostname => PVE::INotify::nodename() };
    PVE::Notify::notify($message->{severity}, 'trinas', { subject => $message->{subject}, body => $message->{body} }, $fields);
    return;
}

# write_log adds a list of entries to the cluster log: priority and text.
sub write_log {
    require PVE::SafeSyslog;

    PVE::SafeSyslog::initlog('trinas');
    PVE::Cluster::log_msg($_->{priority}, 'root@pam', $_->{text}) for @{ input() };
    return;
}

1;
