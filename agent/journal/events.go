package journal

import (
	"log/slog"
	"slices"
	"time"
)

// Events returns every event, by area. An event that is no longer used is removed; its name and id
// stay unused. A new one gets its id from "journalctl --new-id128" (systemd-id128(1)).
func Events() []Event {
	return slices.Concat(agentEvents(), volumeEvents(), clusterEvents(), networkEvents(), serviceEvents())
}

func agentEvents() []Event {
	return []Event{
		// The agent.
		{
			Name: "agent-ready", ID: "fe3ac2634f7248e3939699595fce152d", Level: slog.LevelInfo,
			Ends: "agent-stopping",
			Text: "The trinas agent serves its volumes",
			Meaning: "The agent has replayed its log and answers NFS requests on this node. What systemd " +
				"orders after it is started now.",
		},
		{
			Name: "agent-not-serving", ID: "48c39c9dd07444b5b669b8f07d3bf07f", Level: slog.LevelWarn,
			Text: "The agent says that it is ready although it does not serve yet",
			Meaning: "It has waited two minutes for the other nodes, for the reason in the line, and lets " +
				"systemd go on. Requests wait until a majority of the nodes is there.",
			Next: "See that the other nodes are up: trinas status.",
		},
		{
			Name: "agent-waiting", ID: "269fdeb6dddb45f29e205b88542a97ad", Level: slog.LevelInfo,
			Text:    "The trinas agent waits to become a member of a cluster",
			Meaning: "The data directory belongs to no cluster yet.",
			Next: "Run trinas init on the first node of a cluster; on any other, the trinas join line " +
				"that trinas init or trinas token printed.",
		},
		{
			Name: "data-dir-missing", ID: "6bc30c3a9c893f4eb8904e4aebc876cd", Level: slog.LevelWarn,
			Text: "The trinas agent waits for its data directory",
			Meaning: "Its disk is not mounted, or the directory does not exist; the line says which. This node serves nothing " +
				"until then: its guests' requests wait. The agent makes no directory that trinas.toml names: its data may " +
				"be on a disk that comes later.",
			Next: "Do what the line says. The agent goes on by itself when the directory is there.",
		},
		{
			Name: "data-dir-found", ID: "3c65022edf4dcf7800d2feb5684b665c", Level: slog.LevelInfo,
			Ends:    "data-dir-missing",
			Text:    "The data directory of the trinas agent is there",
			Meaning: "Its disk was mounted after the agent had started. The agent goes on with it.",
		},
		{
			Name: "agent-stopping", ID: "a4ac62013a9c49619fb189e028295a78", Level: slog.LevelInfo,
			Text: "The trinas agent was asked to stop",
			Meaning: "It hands over what it is the primary of, finishes the requests under way and ends, " +
				"within 10 seconds.",
		},
		{
			Name: "agent-failed", ID: "07b4739e72d04330852db81214acbef7", Level: slog.LevelError,
			Text: "The trinas agent has ended because of an error",
			Meaning: "This node serves nothing until the agent runs again; its guests' requests wait. " +
				"systemd starts it again by itself. The other nodes go on as long as a majority is " +
				"there.",
			Next: "Mend what the line names. systemctl status trinas shows whether the agent is back.",
		},
		{
			Name: "requests-dropped", ID: "8b0dfa2ba6a94e3380c3cb48f9411a5d", Level: slog.LevelWarn,
			Text: "Requests were dropped at the agent's stop",
			Meaning: "They did not end within 5 seconds, mostly because a volume had no primary. Clients " +
				"with hard mounts send them again: nothing is lost.",
		},
		{
			Name: "hand-over-failed", ID: "55d50b2eec6f488990a062677cece556", Level: slog.LevelWarn,
			Text: "A stopping agent could not hand a volume over",
			Meaning: "Nobody else could take over in time. If other replicas are there they choose a " +
				"primary within seconds; else the volume waits until a majority is back.",
			Next: "If volumes stay without a primary: trinas status on another node.",
		},
		{
			Name: "oom-victim", ID: "fd9490e7791e4579a9d04e8b504786c1", Level: slog.LevelWarn,
			Text:    "The agent cannot protect itself from the kernel's OOM killer",
			Meaning: "When this machine's memory runs out the agent may be killed, and guests of this node stand still until it runs again.",
			Next:    "Start it by its systemd unit, or with CAP_SYS_RESOURCE.",
		},
		{
			Name: "no-io-flusher", ID: "6e3487e4a57f4c86918bf83afad3adda", Level: slog.LevelWarn,
			Text: "The agent runs without PR_SET_IO_FLUSHER",
			Meaning: "When memory is short the kernel may make the agent wait for the writing of pages " +
				"that only the agent can take: guests of this node could stall.",
			Next: "Run the agent by its unit, or with CAP_SYS_RESOURCE.",
		},
		{
			Name: "profiles-ended", ID: "b92616e8a745473da6ee52405d1e24e1", Level: slog.LevelWarn,
			Text:    "The profiling server has ended",
			Meaning: "Only the profiles of the hidden option --pprof are gone.",
		},
		{
			Name: "metrics-ended", ID: "f8affdac2299407cab3b99a719561768", Level: slog.LevelWarn,
			Text:    "Prometheus gets no metrics of this node",
			Meaning: "The address of metrics.listen cannot be used. Nothing else depends on it.",
			Next:    "Set another address, or stop what listens there, then systemctl restart trinas.",
		},
		{
			Name: "load-unknown", ID: "07287649c11b43e8b596e6c60791bd77", Level: slog.LevelWarn,
			Text:    "This machine's load cannot be measured",
			Meaning: "trinas load shows none of this node; nothing else depends on it.",
			Next:    "See whether /proc is mounted, and whether the unit's sandbox was changed.",
			Every:   time.Hour,
		},
		{
			Name: "systemd-deaf", ID: "dd7ba73555bf486cb2c17acaf6472e45", Level: slog.LevelWarn,
			Text: "systemd could not be told of the agent's state",
			Meaning: "Readiness, status line and watchdog travel over the socket that NOTIFY_SOCKET " +
				"names. Without them systemd may stop the agent.",
			Next:  "Start the agent by systemctl start trinas.",
			Every: time.Minute,
		},
		{
			Name: "control-ended", ID: "6e6daac31d6e40aea3a9140f4cc6da36", Level: slog.LevelError,
			Text: "The control interface has ended",
			Meaning: "trinas status and all other commands fail on this node; volumes are served as " +
				"before.",
			Next: "systemctl restart trinas",
		},
		{
			Name: "control-trouble", ID: "88e8dce9daf74008a97841b38414fc5b", Level: slog.LevelWarn,
			Text:    "Trouble on the control interface",
			Meaning: "A command's connection broke, or its request could not be answered.",
			Next:    "Repeat the command.",
			Every:   time.Minute,
		},

		{
			Name: "events-not-kept", ID: "2c6ed346b76049a98273538651f50cc4", Level: slog.LevelWarn,
			Text:    "Events are not kept over the agent's next restart",
			Meaning: "trinas events shows those since the agent's start; the journal has all.",
			Next:    "Look at the file system of data_dir.",
		},

		// The log and the data directory.
		{
			Name: "log-failed", ID: "aa8e25b361bb4ff9a131e2a68d2c076b", Level: slog.LevelError,
			Text: "The write-ahead log of this node has failed",
			Meaning: "A write or a sync failed. What a disk has kept after that is not known, so the " +
				"agent never tries again over it: it ends, and the other nodes take over. Nothing " +
				"that was acknowledged is lost.",
			Next: "Look at the kernel's messages for the disk; mend or replace it. The agent starts " +
				"again by itself and replays its log.",
		},
		{
			Name: "log-stuck", ID: "22392448443a408ca953d1a16ada303f", Level: slog.LevelError,
			Text: "The disk of the write-ahead log does not answer",
			Meaning: "A write to the log has taken longer than log.stuck_after. The agent hands over " +
				"what it is the primary of and ends, so that the other nodes go on. The kernel may " +
				"hold the process until the disk answers; it then starts again by itself.",
			Next: "Look at the kernel's messages for the disk and at what shares it (backups, " +
				"snapshots, a full pool).",
		},
		{
			Name: "log-no-room", ID: "fea1758f2e2844aca67841fa5196f3e0", Level: slog.LevelWarn,
			Text: "No room for the write-ahead log",
			Meaning: "The agent goes on with what the log has. When that is used up this node's replicas take nothing more, and " +
				"count as lost, until there is room; the agent stays, and its guests are served by other nodes.",
			Next:  "Free space on the file system of data_dir (TRINAS_PATH). The log then goes on by itself.",
			Every: 10 * time.Minute,
		},
		{
			Name: "no-room", ID: "9409bc598710445d872e3e8f604d0c9f", Level: slog.LevelError,
			Text: "This node is out of room",
			Meaning: "The line says which disk, and how much is missing. This node's replicas take nothing new. Volumes go on where a majority of their " +
				"replicas has room, with one copy less of what is written; elsewhere guests hear \"no space left\" for what does not overwrite.",
			Next: "Free what the line says. The replicas catch up by themselves. Where the volumes themselves fill the disk: move one to another " +
				"node (trinas volume move); if one was made smaller since, trinas volume rebuild VOLUME --discard, on this node.",
		},
		{
			Name: "no-descriptor", ID: "c292ebf6b5c14bbda88289505b231540", Level: slog.LevelWarn,
			Text:    "The agent has as many files open as it may",
			Meaning: "Nothing fails, but what needs another descriptor waits until one is free: volumes are slow meanwhile.",
			Next:    "Raise LimitNOFILE of the unit. If the line says so although that is high: the machine's own limit is reached (sysctl fs.file-nr).",
			Every:   time.Minute,
		},
		{
			Name: "room-again", ID: "4f82bff6170f4f9ea0d1a538639f87c5", Level: slog.LevelInfo,
			Ends:    "no-room",
			Text:    "This node has room again",
			Meaning: "Its replicas take what they have missed; trinas status shows when they are UpToDate.",
		},
		{
			Name: "log-no-index", ID: "7c1f0a52d9b64c6f8f0e0c3a4f1b9d27", Level: slog.LevelWarn,
			Text: "The index of the write-ahead log could not be written",
			Meaning: "Nothing is lost: the next start reads the log, or, when the name of a segment is given, that one, " +
				"which takes seconds instead of milliseconds.",
			Next: "Look at the reason and at the disk under data_dir.",
		},
		{
			Name: "log-cut", ID: "fe0e05c754b14d7daea2e17d91bf3aaf", Level: slog.LevelInfo,
			Text: "The last frame of the write-ahead log was not whole, and is cut",
			Meaning: "This is what a crash or a power cut leaves of a write that was under way, and nobody was told that it was done. A " +
				"disk that has lost what it had synced looks the same; then a replica may leave service and say so.",
		},
		{
			Name: "log-slow", ID: "2ea96805314a4a2b8c84986a9ec05933", Level: slog.LevelWarn,
			Text: "The disk of the write-ahead log is slow",
			Meaning: "Syncs take too long again and again. This node hands over what it is the primary " +
				"of and does not become one, so that guests do not wait for its disk; its replicas " +
				"stay up to date as well as they can.",
			Next: "Look after the disk under data_dir, and at what shares it.",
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
			Meaning: "A last write failed or was not possible. What was acknowledged is safe on a " +
				"majority of the nodes.",
			Next: "Look at the kernel's messages for the disk.",
		},
		{
			Name: "space-unknown", ID: "5a8bb181ee8b429389ecfe18886b199b", Level: slog.LevelError,
			Text: "The free space of the data directory cannot be read",
			Meaning: "It counts as none, so that volumes with a replica here refuse writes as if they " +
				"were full.",
			Next:  "Look at the file system of data_dir.",
			Every: time.Minute,
		},
	}
}

// serviceEvents are those of what the agent offers beside volumes, and of NFS.
func serviceEvents() []Event {
	return []Event{
		// The web page.
		{
			Name: "web-failed", ID: "2b7c93ade9494bf2921cad44bc476fdf", Level: slog.LevelWarn,
			Text:    "The web page cannot be served",
			Meaning: "Nothing else is concerned.",
			Next:    "Set web.listen to an address and port that are free, or to nothing; then systemctl restart trinas.",
		},
		{
			Name: "web-ended", ID: "8f1159fa8d554bccb6074399b0c5c5fb", Level: slog.LevelWarn,
			Text:    "The web page has ended",
			Meaning: "Nothing else is concerned.",
			Next:    "systemctl restart trinas",
		},
		{
			Name: "web-login", ID: "ed8a1e4373764f6e9a3f0adc8d15e4fa", Level: slog.LevelInfo,
			Text:    "Somebody has logged in to the web page",
			Meaning: "With a token from trinas web. The page only shows; the session lasts 12 hours.",
		},
		{
			Name: "web-login-refused", ID: "5c0e157859d14c3bb5b340f27aa669f3", Level: slog.LevelWarn,
			Text:    "A log-in to the web page was refused",
			Meaning: "The token was wrong, used or older than ten minutes. Whoever has a good one gets in all the same.",
			Next:    "Get a new link with trinas web. If it was nobody of yours: see who reaches web.listen.",
			Every:   time.Minute,
		},

		// Drills.
		{
			Name: "drill-begin", ID: "ca837e3c81fe4fe8bb4a82a769eff77f", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A drill of a volume begins",
			Meaning: "Somebody has asked for it (trinas drill). Until drill-end a probe writes to the volume, and " +
				"nodes are struck: their messages about it are what was asked for.",
		},
		{
			Name: "drill-strike", ID: "d4eec71d07b44878a73bc8598c57d832", Level: slog.LevelWarn,
			Text:    "A drill strikes a node",
			Meaning: "The node named by TRINAS_PEER loses its primary, its agent or the speed of its log for a while, on purpose.",
		},
		{
			Name: "drill-end", ID: "fb385843cc8b415098ddd1db11e22a73", Level: slog.LevelInfo,
			Shared: true, Ends: "drill-begin",
			Text:    "A drill has ended",
			Meaning: "Nothing of it is left on this node.",
		},
		{
			Name: "drill-broken", ID: "f6d1501bd8e84999847f904d8bbf8e51", Level: slog.LevelWarn,
			Text: "A drill was not ended by those who asked for it",
			Meaning: "This node ends its part by itself. Before that, its probe's file (.trinas-drill- and the node's name) " +
				"stays in the volume.",
			Next:  "If the file stays: remove it.",
			Every: time.Minute,
		},

		// NFS.
		{
			Name: "nfs-ended", ID: "745457650fb744b5867754e31d3bb14f", Level: slog.LevelError,
			Text:    "The NFS server has stopped listening",
			Meaning: "The agent ends, and systemd starts it again.",
		},
		{
			Name: "nfs-address-missing", ID: "58fff74252ed494f88ed266d38acbfe8", Level: slog.LevelWarn,
			Text:    "No interface has an address of nfs.listen yet",
			Meaning: "Other hosts reach the NFS server there as soon as one has. This node's own clients are not concerned.",
			Next:    "If it stays so, correct nfs.listen or the network's configuration.",
		},
		{
			Name: "nfs-address-taken", ID: "856b874c430541439c1c99aca0da2acb", Level: slog.LevelWarn,
			Text:    "The NFS server cannot listen at an address of nfs.listen",
			Meaning: "Other hosts do not reach it there; the agent tries on. This node's own clients are not concerned.",
			Next:    "Stop the NFS server that is there, or correct nfs.listen.",
		},
		{
			Name: "nfs-listening", ID: "bf8e585ae5f34cf388515d79119f33f8", Level: slog.LevelInfo,
			Text:    "The NFS server listens at an address of nfs.listen now",
			Meaning: "It could not before (nfs-address-taken).",
		},
		{
			Name: "nfs-garbage", ID: "7d407d720e744655b4580a951092c4dd", Level: slog.LevelWarn,
			Text:    "A client of the NFS port does not speak NFS",
			Meaning: "Its connection was closed.",
			Next:    "Find out what connects to the port: a port scan, or a web browser.",
			Every:   time.Minute,
		},
		{
			Name: "nfs-accept-failed", ID: "fd4b86146c9c4195b78633bfc4010eb9", Level: slog.LevelWarn,
			Text:    "The NFS port takes no connections",
			Meaning: "Most likely the agent has no file descriptors left. It tries on.",
			Next:    "Raise LimitNOFILE of the unit.",
			Every:   time.Minute,
		},
		{
			Name: "nfs-crowded", ID: "a6b1da64fe4442f3ac0da99f1d5096a3", Level: slog.LevelWarn,
			Text:    "Too many NFS connections at once",
			Meaning: "Further ones are closed until others end.",
			Next:    "Find out who connects, or raise nfs.max_connections.",
			Every:   time.Minute,
		},
		{
			Name: "nbd-missing", ID: "c136723a2b384e63afd22afe4d04dcf0", Level: slog.LevelWarn,
			Text:    "Guests' disks are not served over NBD",
			Meaning: "The socket of nbd.socket cannot be had. Guests that are started now get their disks as files; those that have one there wait for it.",
			Next:    "Do what the line says, then systemctl restart trinas.",
		},
		{
			Name: "nbd-crowded", ID: "8bf1b5ce52624e439248fd83d3fb62c1", Level: slog.LevelWarn,
			Text:    "Too many connections to guests' disks at once",
			Meaning: "Those that have asked for nothing are closed first, then new ones until others end.",
			Next:    "Find out which program on this node connects to nbd.socket so often.",
			Every:   time.Minute,
		},
		{
			Name: "request-panic", ID: "3b72a72df67c484f892f4fc83b98d162", Level: slog.LevelError,
			Text:    "A request made its handler panic",
			Meaning: "A defect of trinas. That request was answered with an error; the others go on.",
			Next:    "Report the line: it has the place in the program.",
			Every:   time.Minute,
		},
		{
			Name: "portmap-refused", ID: "f376c28bb6bc4634b035d0b20f951797", Level: slog.LevelWarn,
			Text: "rpcbind does not register the NFS server",
			Meaning: "showmount, QEMU's own NFS client, and mounts without port= and mountport= do not " +
				"find it. Other mounts work.",
			Next: "Look at the log of rpcbind, or set nfs.portmap to off.",
		},
		{
			Name: "portmap-taken", ID: "7eef2ff16a7d46838419900c47d12713", Level: slog.LevelWarn,
			Text: "rpcbind names another NFS server",
			Meaning: "Another NFS server of this machine is registered, and stays so. showmount, QEMU's own NFS client, and " +
				"mounts without port= and mountport= find that one and not trinas. Other mounts work.",
			Next: "Stop the other server, then systemctl restart trinas; or set nfs.portmap to off. If none runs any " +
				"more: rpcinfo -d PROGRAM VERSION, as the line names them.",
		},
		{
			Name: "portmap-unavailable", ID: "ad5f7374a269447092540340a39f4ac4", Level: slog.LevelWarn,
			Text: "The port mapper cannot be served",
			Meaning: "showmount, QEMU's own NFS client, and mounts without port= and mountport= do not " +
				"find the NFS server. Other mounts work.",
			Next: "Start rpcbind, or free port 111, or set nfs.portmap to off.",
		},
		{
			Name: "portmap-ended", ID: "1f1998e0b6914fcd9abcedac670fae88", Level: slog.LevelWarn,
			Text: "The port mapper has stopped",
			Meaning: "showmount, QEMU's own NFS client, and mounts without port= and mountport= do not " +
				"find the NFS server. Other mounts work.",
			Next: "systemctl restart trinas",
		},
		{
			Name: "portmap-left", ID: "897ff1d571c249fcb34046ae35ae7561", Level: slog.LevelWarn,
			Text:    "The NFS server's registration is left with rpcbind",
			Meaning: "rpcbind tells clients of a server that is not there.",
			Next:    "rpcinfo -d 100003 3 and rpcinfo -d 100005 3",
		},
	}
}
