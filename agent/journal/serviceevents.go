package journal

import (
	"log/slog"
	"time"
)

// serviceEvents are those of NFS, NBD and the agent's other services.
func serviceEvents() []Event {
	return []Event{
		// The web page.
		{
			Name: "web-failed", ID: "2b7c93ade9494bf2921cad44bc476fdf", Level: slog.LevelWarn,
			Text:    "The web page cannot be served",
			Meaning: "Nothing else is affected.",
			Next: "Set web.listen to a free address and port, or leave it empty. Then run systemctl restart " +
				"trinas.",
		},
		{
			Name: "web-ended", ID: "8f1159fa8d554bccb6074399b0c5c5fb", Level: slog.LevelWarn,
			Text:    "The web server has stopped",
			Meaning: "Nothing else is affected.",
			Next:    "systemctl restart trinas",
		},
		{
			Name: "web-login", ID: "ed8a1e4373764f6e9a3f0adc8d15e4fa", Level: slog.LevelInfo,
			Text: "Someone has logged in to the web page",
			Meaning: "They used a token from trinas web. The page is read-only, and the session lasts 12 " +
				"hours.",
		},
		{
			Name: "web-login-refused", ID: "5c0e157859d14c3bb5b340f27aa669f3", Level: slog.LevelWarn,
			Text:    "A login to the web page was refused",
			Meaning: "The token was wrong, already used, or older than ten minutes. Valid tokens still work.",
			Next: "Get a new link with trinas web. If the attempt was not yours, check who can reach " +
				"web.listen.",
			Every: time.Minute,
		},

		// Drills.
		{
			Name: "drill-begin", ID: "ca837e3c81fe4fe8bb4a82a769eff77f", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A drill of a volume begins",
			Meaning: "Someone has run trinas drill. Until drill-end, a probe writes to the volume and faults " +
				"are injected into nodes. The errors that they log meanwhile are expected.",
		},
		{
			Name: "drill-strike", ID: "d4eec71d07b44878a73bc8598c57d832", Level: slog.LevelWarn,
			Text: "A drill injects a fault into a node",
			Meaning: "On purpose, the node named by TRINAS_PEER loses its primary, its agent or the speed of " +
				"its log for a while.",
		},
		{
			Name: "drill-end", ID: "fb385843cc8b415098ddd1db11e22a73", Level: slog.LevelInfo,
			Shared:  true,
			Ends:    "drill-begin",
			Text:    "A drill has ended",
			Meaning: "This node has cleaned up after it.",
		},
		{
			Name: "drill-broken", ID: "f6d1501bd8e84999847f904d8bbf8e51", Level: slog.LevelWarn,
			Text: "A drill was abandoned by the command that started it",
			Meaning: "This node ends its part automatically. Until then its probe file stays in the volume; " +
				"its name is .trinas-drill- followed by the node's name.",
			Next:  "If the file stays, remove it.",
			Every: time.Minute,
		},

		// NFS.
		{
			Name: "nfs-ended", ID: "745457650fb744b5867754e31d3bb14f", Level: slog.LevelError,
			Text:    "The NFS server has stopped listening",
			Meaning: "The agent exits, and systemd restarts it.",
		},
		{
			Name: "nfs-address-missing", ID: "58fff74252ed494f88ed266d38acbfe8", Level: slog.LevelWarn,
			Text: "No interface has an address of nfs.listen yet",
			Meaning: "Other hosts can reach the NFS server there as soon as an interface has that address. " +
				"This node's own clients are not affected.",
			Next: "If it persists, correct nfs.listen or the network configuration.",
		},
		{
			Name: "nfs-address-taken", ID: "856b874c430541439c1c99aca0da2acb", Level: slog.LevelWarn,
			Text: "The NFS server cannot listen at an address of nfs.listen",
			Meaning: "Other hosts cannot reach it there. The agent keeps trying. This node's own clients are " +
				"not affected.",
			Next: "Stop the other NFS server at that address, or correct nfs.listen.",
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
			Text:    "The NFS port accepts no connections",
			Meaning: "Most likely the agent has run out of file descriptors. It keeps trying.",
			Next:    "Raise LimitNOFILE in the unit.",
			Every:   time.Minute,
		},
		{
			Name: "nfs-crowded", ID: "a6b1da64fe4442f3ac0da99f1d5096a3", Level: slog.LevelWarn,
			Text:    "Too many NFS connections at once",
			Meaning: "New connections are closed until others end.",
			Next:    "Find out who connects, or raise nfs.max_connections.",
			Every:   time.Minute,
		},
		{
			Name: "nbd-missing", ID: "c136723a2b384e63afd22afe4d04dcf0", Level: slog.LevelWarn,
			Text: "Guests' disks are not served over NBD",
			Meaning: "The socket in nbd.socket cannot be opened. Guests that start now use their disks as " +
				"files. Guests that already use NBD wait for it.",
			Next: "Follow the message, then run systemctl restart trinas.",
		},
		{
			Name: "container-wait-ended", ID: "3e6319a41d744bc6afd53c76816788de", Level: slog.LevelError,
			Text: "A container's writes fail during a shutdown",
			Meaning: "Its volume is full, and a container that waits for space cannot be stopped. It loses what it had not " +
				"synced, as in a power cut.",
			Next:  "Make space in the volume, and run pct fsck before you start the container.",
			Every: time.Minute,
		},
		{
			Name: "write-cache-missing", ID: "470a51c3cbf54055865bed22825e45de", Level: slog.LevelWarn,
			Text:    "A guest's disk has no write cache",
			Meaning: "The agent could not create the cache's file. The disk works, and each write waits for a majority.",
			Next:    "Free space in /run. The disk gets its cache at the guest's next start or live migration.",
			Every:   time.Minute,
		},
		{
			Name: "write-cache-dropped", ID: "5e38757c782a45be8753ea3f6e259f5e", Level: slog.LevelWarn,
			Text: "An image may lack its last unflushed writes",
			Meaning: "They were in a write cache when the guest was killed or fenced, or when its disk was closed on a full " +
				"volume. Everything that the guest had flushed is stored. The copy of a disk move has all writes.",
			Next: "Nothing after a disk move. Otherwise let the disk's file systems recover, as after a power cut.",
		},
		{
			Name: "write-cache-lost", ID: "02f8d42c20934b4d90e4bb056786f48b", Level: slog.LevelError,
			Text: "A running guest's unflushed writes are lost",
			Meaning: "This node was fenced, or the cache's file in /run was removed or damaged. " +
				"The guest gets I/O errors instead of older data. Everything that it had flushed is stored.",
			Next: "Stop the guest that has this process ID in qm list. Start it again, unless it runs on another node.",
		},
		{
			Name: "nbd-crowded", ID: "8bf1b5ce52624e439248fd83d3fb62c1", Level: slog.LevelWarn,
			Text: "Too many connections to guests' disks at once",
			Meaning: "Connections that have requested no disk are closed first. After that, new ones are " +
				"closed until others end.",
			Next:  "Find out which program on this node connects to nbd.socket so often.",
			Every: time.Minute,
		},
		{
			Name: "request-panic", ID: "3b72a72df67c484f892f4fc83b98d162", Level: slog.LevelError,
			Text:    "A request made its handler panic",
			Meaning: "This is a bug in trinas. That request got an error, and the others continue.",
			Next:    "Report the message: it has the place in the program.",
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
			Meaning: "Another NFS server on this machine is registered, and stays registered. showmount, " +
				"QEMU's own NFS client, and mounts without port= and mountport= find that one instead of " +
				"trinas. Other mounts work.",
			Next: "Stop the other server and run systemctl restart trinas, or set nfs.portmap to off. If no " +
				"other server runs, remove its entries with rpcinfo -d PROGRAM VERSION, as the message " +
				"names them.",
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
			Text:    "The NFS server is still registered with rpcbind",
			Meaning: "rpcbind points clients to a server that has stopped.",
			Next:    "rpcinfo -d 100003 3 and rpcinfo -d 100005 3",
		},
	}
}
