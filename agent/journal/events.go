package journal

import (
	"log/slog"
	"slices"
	"time"
)

// Events returns every event, by area. An event that is no longer used is removed; its name and id
// stay unused. A new one gets its id from "journalctl --new-id128" (systemd-id128(1)).
func Events() []Event {
	return slices.Concat(agentEvents(), volumeEvents(), poolEvents(), adminEvents(), clusterEvents(), networkEvents(), alertEvents(), protectionEvents(), mirrorEvents(), serviceEvents())
}

func agentEvents() []Event {
	return []Event{
		// The agent.
		{
			Name: "agent-ready", ID: "fe3ac2634f7248e3939699595fce152d", Level: slog.LevelInfo,
			Ends: "agent-stopping",
			Text: "The trinas agent serves its volumes",
			Meaning: "The agent has replayed its log and serves requests on this node. systemd now starts the " +
				"units that are ordered after it.",
		},
		{
			Name: "downgrade-begun", ID: "3e2e2930aec24158abb190a39e69133b", Level: slog.LevelInfo,
			Text: "This node is being prepared for an older release",
			Meaning: "An admin or the package has run trinas node prepare-downgrade. The node's volumes use no operations " +
				"that the older release does not know.",
			Next: "Install the older release. To cancel the preparation instead, restart the agent.",
		},
		{
			Name: "config-implausible", ID: "2be3d9efe9074c72868a947924a6c3d1", Level: slog.LevelWarn,
			Text: "A value in the configuration is probably a mistake",
			Meaning: "The value is valid, and the agent uses it. A common cause is a missing unit: " +
				"resync.rate = 100 means 100 bytes per second.",
			Next: "Correct the key in /etc/trinas/trinas.toml, and restart the agent.",
		},
		{
			Name: "agent-not-serving", ID: "48c39c9dd07444b5b669b8f07d3bf07f", Level: slog.LevelWarn,
			Text: "The agent reports ready although it does not serve yet",
			Meaning: "It has waited for the other nodes or for disks, for the reason given, and now lets the " +
				"boot continue. Requests wait until a majority of the nodes is up.",
			Next: "Check that the other nodes are up: trinas status.",
		},
		{
			Name: "agent-waiting", ID: "269fdeb6dddb45f29e205b88542a97ad", Level: slog.LevelInfo,
			Text:    "The trinas agent is waiting to join a cluster",
			Meaning: "The data directory belongs to no cluster yet.",
			Next: "On the first node, run trinas init. On the others, run the trinas join command that " +
				"trinas init or trinas token has printed.",
		},
		{
			Name: "data-dir-missing", ID: "6bc30c3a9c893f4eb8904e4aebc876cd", Level: slog.LevelWarn,
			Text: "The trinas agent waits for its data directory",
			Meaning: "Its disk is not mounted or is full, or the directory does not exist; the message says which. After " +
				"log.stuck_after, a member of a cluster continues without it (node-diskless). The agent does not create a " +
				"directory that trinas.toml names, because its disk may be mounted later.",
			Next: "Follow the message. The agent continues automatically when the directory can be used.",
		},
		{
			Name: "data-dir-found", ID: "3c65022edf4dcf7800d2feb5684b665c", Level: slog.LevelInfo,
			Ends:    "data-dir-missing",
			Text:    "The data directory of the trinas agent has appeared",
			Meaning: "Its disk was mounted after the agent had started. The agent now uses it.",
		},
		{
			Name: "node-set-up", ID: "ef5bcaafeb75469e87c6b2ba54abe09a", Level: slog.LevelInfo,
			Text: "This node has chosen its disk and its network",
			Meaning: "It has created or joined a cluster. The message names its data directory, the disk and " +
				"its free space, and the address that the other nodes connect to.",
		},
		{
			Name: "setup-warning", ID: "e44763e56f9b4a0db180c641202ee63b", Level: slog.LevelWarn,
			Text: "This node's disk or network is a poor choice",
			Meaning: "The node works, but its data is on the root file system, its traffic is on corosync's " +
				"link, or its configuration differs from what was chosen. The message says which.",
			Next: "Follow the message. trinas node move-data changes the disk, and peer.network the network.",
		},
		{
			Name: "agent-stopping", ID: "a4ac62013a9c49619fb189e028295a78", Level: slog.LevelInfo,
			Text: "The trinas agent was asked to stop",
			Meaning: "It hands over its primaries, finishes the requests in flight and exits within 10 " +
				"seconds.",
		},
		{
			Name: "agent-failed", ID: "07b4739e72d04330852db81214acbef7", Level: slog.LevelError,
			Text: "The trinas agent has exited with an error",
			Meaning: "This node serves nothing until the agent runs again, and its guests wait. systemd " +
				"restarts it automatically. The other nodes continue if they are a majority.",
			Next: "Fix the cause in the message. systemctl status trinas shows whether the agent is back.",
		},
		{
			Name: "requests-dropped", ID: "8b0dfa2ba6a94e3380c3cb48f9411a5d", Level: slog.LevelWarn,
			Text: "Requests were dropped when the agent stopped",
			Meaning: "They did not finish within 5 seconds, usually because a volume had no primary. Clients " +
				"with hard mounts resend them, so nothing is lost.",
		},
		{
			Name: "hand-over-failed", ID: "55d50b2eec6f488990a062677cece556", Level: slog.LevelWarn,
			Text: "A stopping agent could not hand a volume over",
			Meaning: "No other replica could take over in time. If a majority is up, it elects a primary " +
				"within seconds. Otherwise the volume is blocked until a majority is back.",
			Next: "If a volume stays without a primary, run trinas status on another node.",
		},
		{
			Name: "oom-victim", ID: "fd9490e7791e4579a9d04e8b504786c1", Level: slog.LevelWarn,
			Text: "The agent cannot protect itself from the kernel's OOM killer",
			Meaning: "If this machine runs out of memory, the kernel may kill the agent. This node's guests " +
				"then wait until it has restarted.",
			Next: "Start the agent through its systemd unit, or with CAP_SYS_RESOURCE.",
		},
		{
			Name: "no-io-flusher", ID: "6e3487e4a57f4c86918bf83afad3adda", Level: slog.LevelWarn,
			Text: "The agent runs without PR_SET_IO_FLUSHER",
			Meaning: "When memory is short, the kernel may make the agent wait for the writeback of pages that " +
				"only the agent can write. This node's guests could then stall.",
			Next: "Start the agent through its systemd unit, or with CAP_SYS_RESOURCE.",
		},
		{
			Name: "program-not-locked", ID: "63bc7820984a4117a2112f5ee5c5268f", Level: slog.LevelWarn,
			Text: "The agent cannot lock its program in memory",
			Meaning: "When memory is short, the kernel may evict the agent's code again and again. This node's " +
				"guests could then stall for minutes.",
			Next: "Start the agent through its systemd unit, or after ulimit -l 131072. In a container, the " +
				"host has to allow that limit.",
		},
		{
			Name: "profiles-ended", ID: "b92616e8a745473da6ee52405d1e24e1", Level: slog.LevelWarn,
			Text:    "The profiling server has stopped",
			Meaning: "This affects only the hidden option --pprof.",
		},
		{
			Name: "metrics-ended", ID: "f8affdac2299407cab3b99a719561768", Level: slog.LevelWarn,
			Text:    "This node's metrics are not served",
			Meaning: "The address in metrics.listen cannot be used. Nothing else is affected.",
			Next: "Set another address, or stop the program that listens there. Then run systemctl restart " +
				"trinas.",
		},
		{
			Name: "load-unknown", ID: "07287649c11b43e8b596e6c60791bd77", Level: slog.LevelWarn,
			Text:    "This machine's load cannot be measured",
			Meaning: "trinas load shows nothing for this node. Nothing else is affected.",
			Next:    "Check that /proc is mounted, and whether the unit's sandbox was changed.",
			Every:   time.Hour,
		},
		{
			Name: "systemd-deaf", ID: "dd7ba73555bf486cb2c17acaf6472e45", Level: slog.LevelWarn,
			Text: "The agent cannot send its state to systemd",
			Meaning: "Readiness, the status line and watchdog pings use the socket named by NOTIFY_SOCKET. " +
				"Without them systemd may stop the agent.",
			Next:  "Start the agent with systemctl start trinas.",
			Every: time.Minute,
		},
		{
			Name: "control-ended", ID: "6e6daac31d6e40aea3a9140f4cc6da36", Level: slog.LevelError,
			Text:    "The control API has stopped",
			Meaning: "trinas status and all other commands fail on this node. Volumes are still served.",
			Next:    "systemctl restart trinas",
		},
		{
			Name: "control-trouble", ID: "88e8dce9daf74008a97841b38414fc5b", Level: slog.LevelWarn,
			Text:    "A request to the control API has failed",
			Meaning: "A command's connection broke, or its request could not be answered.",
			Next:    "Repeat the command.",
			Every:   time.Minute,
		},

		{
			Name: "events-not-kept", ID: "2c6ed346b76049a98273538651f50cc4", Level: slog.LevelWarn,
			Text:    "Events will not survive the agent's next restart",
			Meaning: "trinas events will show only those since that restart. The journal has all of them.",
			Next:    "Check the file system of data_dir.",
		},

		// The log and the data directory.
		{
			Name: "log-failed", ID: "aa8e25b361bb4ff9a131e2a68d2c076b", Level: slog.LevelError,
			Text: "The write-ahead log of this node has failed",
			Meaning: "A write or a sync has failed. After that it is unknown what the disk holds, so the agent " +
				"does not retry. The other nodes take over, and the agent continues without the disk (node-diskless). " +
				"A witness, and an agent without a state_dir, exit instead. No acknowledged write is lost.",
			Next: "Check the kernel log for disk errors. Repair or replace the disk.",
		},
		{
			Name: "log-stuck", ID: "22392448443a408ca953d1a16ada303f", Level: slog.LevelError,
			Text: "The disk of the write-ahead log does not answer",
			Meaning: "A write to the log has taken longer than log.stuck_after, or a read twice as long. The agent hands " +
				"over its primaries, and continues without the disk (node-diskless). An agent without a state_dir " +
				"exits instead, and the kernel may hold its process until the disk answers.",
			Next: "Check the kernel log for disk errors. Look for other load on the disk, such as backups, " +
				"snapshots or a full pool. A node that runs out of memory can also stall for that long, with a " +
				"healthy disk: trinas load shows its memory.",
		},
		{
			Name: "node-diskless", ID: "ba9384bfc2ea459bb52bbb3be8dc71d9", Level: slog.LevelError,
			Text: "This node runs without its data disk",
			Meaning: "The data directory has failed, hangs, or cannot be opened; the message says which. The node " +
				"has no replica and no vote, and serves its guests from the other nodes. It uses the disk again " +
				"when that works: at once the first time, and then after a delay that grows from a minute to an hour. " +
				"It does not wait for that delay while a guest or a volume needs the disk.",
			Next: "Repair or mount the disk. If it is lost, mount an empty one, and run trinas node rebuild.",
		},
		{
			Name: "node-has-disk", ID: "e4e3307bb390457db3b56ed2e325f512", Level: slog.LevelInfo,
			Ends:    "node-diskless",
			Text:    "This node uses its data disk again",
			Meaning: "Its replicas now catch up with the others. The cluster has its redundancy back once they are UpToDate.",
		},
		{
			Name: "owner-changed", ID: "8d27b6e04f9a4c1db35e6a70c2f1948e", Level: slog.LevelInfo,
			Text: "A directory was given to the agent's user",
			Meaning: "trinas-data.service has made the user trinas the owner of the data directory. That happens " +
				"with a new disk, after an upgrade from 0.3.0, and after root has run the agent by hand.",
		},
		{
			Name: "owner-not-synced", ID: "f05c93a1d7e84b62a94d1c38b6e2075a", Level: slog.LevelWarn,
			Text: "The new owner of the data directory could not be synced",
			Meaning: "The agent can use its files. Its next start checks the owner of each of them again, which " +
				"takes longer.",
			Next: "See journalctl -k for errors of the disk.",
		},
		{
			Name: "state-dir-failed", ID: "719e6306135140aeaed84fce4d13cf67", Level: slog.LevelWarn,
			Text:    "The copy of this node's identity cannot be read",
			Meaning: "Without that copy in state_dir, the agent cannot serve its guests while its data disk is out of service.",
			Next:    "Check the disk under state_dir. The agent rewrites the copy when it starts with its data disk.",
		},
		{
			Name: "log-pinned", ID: "afac83425df04b358ff739c90d9a6c1b", Level: slog.LevelWarn,
			Text: "The write-ahead log grows beyond its limit",
			Meaning: "A replica that is out of service needs its log entries. The node cannot move them aside, so it cannot " +
				"free any later part of the log. It tries again every minute.",
			Next: "Free space on the log's disk, or repair or rebuild that replica: trinas health has the commands.",
		},
		{
			Name: "log-no-room", ID: "fea1758f2e2844aca67841fa5196f3e0", Level: slog.LevelWarn,
			Text: "There is no free space for the write-ahead log",
			Meaning: "This node accepts no writes until a checkpoint has freed a part of the log, or there is space. " +
				"The agent keeps running, and other nodes serve its guests if they can.",
			Next:  "Free space on the file system of the log (TRINAS_PATH). The log then continues automatically.",
			Every: 10 * time.Minute,
		},
		{
			Name: "no-room", ID: "9409bc598710445d872e3e8f604d0c9f", Level: slog.LevelError,
			Text: "This node is out of space",
			Meaning: "The message says which disk, and how much is missing. This node's replicas accept no new data. " +
				"Volumes continue where a majority of their replicas has space, with one copy less. Elsewhere guests " +
				"get \"no space left\" for new blocks, and on a nearly full ZFS or btrfs also for overwrites.",
			Next: "Free that much, or delete images or snapshots in the volumes. The replicas catch up automatically. " +
				"If the volumes have outgrown this disk, move one with trinas volume move. See trinas-filesystems(7).",
		},
		{
			Name: "no-descriptor", ID: "c292ebf6b5c14bbda88289505b231540", Level: slog.LevelWarn,
			Text: "The agent has reached its limit of open files",
			Meaning: "Nothing fails, but requests that need another file descriptor wait for one. Volumes are " +
				"slow meanwhile.",
			Next: "Raise LimitNOFILE in the unit. If that is already high, the machine's own limit is " +
				"reached (sysctl fs.file-nr).",
			Every: time.Minute,
		},
		{
			Name: "room-again", ID: "4f82bff6170f4f9ea0d1a538639f87c5", Level: slog.LevelInfo,
			Ends:    "no-room",
			Text:    "This node has free space again",
			Meaning: "Its replicas catch up; trinas status shows when they are UpToDate.",
		},
		{
			Name: "log-no-index", ID: "7c1f0a52d9b64c6f8f0e0c3a4f1b9d27", Level: slog.LevelWarn,
			Text: "The index of the write-ahead log could not be written",
			Meaning: "Nothing is lost. The next start reads the whole log, or the segment that the message " +
				"names. That takes seconds instead of milliseconds.",
			Next: "Check the reason in the message, and the disk under data_dir.",
		},
		{
			Name: "log-cut", ID: "fe0e05c754b14d7daea2e17d91bf3aaf", Level: slog.LevelInfo,
			Text: "An incomplete last frame was cut from the write-ahead log",
			Meaning: "A crash or power failure leaves this of a write in flight. That write was never " +
				"acknowledged. Damage to an acknowledged write can look the same. If the node cannot rule " +
				"that out (maybe_acknowledged), it helps to elect only a primary that has the write.",
		},
		{
			Name: "election-waits", ID: "b3d6f0a18c2e4f57a9417e5c60d2b8f3", Level: slog.LevelWarn,
			Text: "An election waits for a node that may have the newest writes",
			Meaning: "This node's log has lost its last writes, which may have been acknowledged. The nodes " +
				"that are up may lack them. Guests of the volume wait for at most 3 minutes.",
			Next: "Start the nodes that the message names. Otherwise the others continue without them.",
		},
		{
			Name: "writes-maybe-lost", ID: "5e92c47d1b0a4c68b7f3d8a2e6419c05", Level: slog.LevelError,
			Text: "The last writes before a crash may be lost",
			Meaning: "This node's log has lost its last writes, and the volume continues without them. If " +
				"a power failure interrupted them, they were never acknowledged. If the disk has damaged " +
				"them, guests may miss data.",
			Next: "Check the file systems and the newest data in the images that the message names, or in " +
				"all images of the volume if it names none. Check this node's disk.",
		},
		{
			Name: "log-slow", ID: "2ea96805314a4a2b8c84986a9ec05933", Level: slog.LevelWarn,
			Text: "The disk of the write-ahead log is slow",
			Meaning: "Syncs repeatedly take too long. This node hands over its primaries and avoids becoming " +
				"one, so that guests do not wait for its disk. Its replicas keep up as well as they can.",
			Next: "Check the disk under data_dir, and what else uses it.",
		},
		{
			Name: "log-fast", ID: "3810ebbf139040c8960f93a281e07595", Level: slog.LevelInfo,
			Ends:    "log-slow",
			Text:    "The disk of the write-ahead log is fast again",
			Meaning: "This node may be a primary again.",
		},
		{
			Name: "log-not-closed", ID: "f64d21da7a4547e091aef6428bcbad74", Level: slog.LevelError,
			Text: "The write-ahead log was not closed cleanly",
			Meaning: "A last write has failed or was not possible. Acknowledged writes are safe on a majority " +
				"of the nodes.",
			Next: "Check the kernel log for disk errors.",
		},
		{
			Name: "space-unknown", ID: "5a8bb181ee8b429389ecfe18886b199b", Level: slog.LevelError,
			Text:    "The free space of the data directory cannot be read",
			Meaning: "The disk has probably failed. The node keeps reporting the free space that it last measured, or none if it has never measured any.",
			Next:    "Check the file system of data_dir.",
			Every:   time.Minute,
		},
	}
}
