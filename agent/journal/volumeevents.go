package journal

import (
	"log/slog"
	"time"
)

// volumeEvents are those of volumes and their replicas.
func volumeEvents() []Event {
	return []Event{
		{
			Name: "primary", ID: "127a80d93e4042e3aea822d3b21e2ec6", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A volume has a new primary",
			Meaning: "All nodes send their requests to it. An event without the field TRINAS_VOLUME is about " +
				"the cluster's own state.",
		},
		{
			Name: "primary-handover", ID: "b70df28d9ad54320aa3a40e9a15f3bf9", Level: slog.LevelInfo,
			Text: "A primary hands over to another node",
			Meaning: "The event has the reason, and its code from trinas-network(7). Guests pause for milliseconds. Some reasons " +
				"have their own events: primary-follows, primary-spread, primary-faster-port and primary-leaves.",
		},
		{
			Name: "primary-follows", ID: "3ca7447f0818403fb7fe0ffa971846f2", Level: slog.LevelInfo,
			Text: "A volume's primary is moving to the node that uses it",
			Meaning: "At least three quarters of the volume's requests have come from that node for half a " +
				"minute, for example after a guest has migrated. They now need no extra network hop.",
		},
		{
			Name: "primary-spread", ID: "5f30f5c2841e4e769e00cb389b312e6b", Level: slog.LevelInfo,
			Text: "A volume's primary is moving to a node with less work",
			Meaning: "This node is the primary of at least two busy volumes more than that node. Several nodes " +
				"use the volume, so the move costs its guests nothing.",
		},
		{
			Name: "primary-faster-port", ID: "1bdd26a91d074f629a6aee728002d297", Level: slog.LevelInfo,
			Text: "A volume's primary is moving to a node with a faster network port",
			Meaning: "The primary's port carries the writes of all nodes, and this node's has less than half the speed " +
				"of that node's. trinas volume primary overrides the choice.",
		},
		{
			Name: "primary-reelected", ID: "7ba9d5713dd24b1795b3443b5ce868b0", Level: slog.LevelInfo,
			Text: "A primary stands for election again after a failed hand-over",
			Meaning: "It gave up its lease for the hand-over, so each read has had to wait for the other nodes. The election " +
				"restores the lease. Guests pause for milliseconds.",
		},
		{
			Name: "quota-changed", ID: "8703d8140bd34a5f8173aecba1dee215", Level: slog.LevelInfo,
			Text:    "A volume's quota was changed",
			Meaning: "An admin has run trinas volume set on this node. At its quota, a volume refuses new data.",
		},
		{
			Name: "setting-changed", ID: "25e81bab875741a7becba280e6d1864c", Level: slog.LevelInfo,
			Text: "A setting of a volume was changed",
			Meaning: "An admin has run trinas volume set on this node. The quota and the trash have events of their " +
				"own: quota-changed and protection-changed.",
		},
		{
			Name: "cluster-file-bad", ID: "4c184c7148754f579a44e1941d9f3784", Level: slog.LevelWarn,
			Text: "A file with the cluster's state is damaged or lost",
			Meaning: "cluster/state and cluster/state-2 in data_dir have the same content. The node has " +
				"started from the good one and has rewritten the other. Nothing is lost.",
			Next: "Check the disk. If both files are lost, the node runs without its data disk: move the " +
				"contents of data_dir elsewhere, and run trinas node rebuild.",
		},
		{
			Name: "replica-failed", ID: "3cee1601cb8b441088a6340c3502a4d2", Level: slog.LevelError,
			Text: "A replica has left service",
			Meaning: "Its disk has failed, or its files are damaged. The volume continues on its other " +
				"replicas, which also serve this node's guests. Until the replica is repaired, one more " +
				"failure may block the volume.",
			Next: "Repair the disk. The agent retries automatically; trinas volume retry VOLUME on this " +
				"node does so at once. If the replica's files or its log are damaged, run trinas volume " +
				"rebuild VOLUME.",
			// The volume and its Raft group both say so.
			Every: time.Minute,
		},
		{
			Name: "replica-back", ID: "6194f5b6ff314e129bebbf188f0f5a5c", Level: slog.LevelInfo,
			Ends: "replica-failed",
			Text: "A replica is back in service",
			Meaning: "The disk of a failed replica works again. The replica replays its log, and trinas status " +
				"shows when it is UpToDate.",
		},
		{
			Name: "rebuild-begin", ID: "2e211b9084b14c1eba1161c590e2d2e6", Level: slog.LevelInfo,
			Text: "A replica is being rebuilt from the others",
			Meaning: "An admin has run trinas volume rebuild. The replica leaves the volume, which continues " +
				"on the others, and joins again empty. Unless --discard was given, the old copy stays in " +
				"rebuild/ in data_dir until the new one is complete.",
			Next: "trinas status shows the progress.",
		},
		{
			Name: "rebuild-end", ID: "93438d1003714bff837d6164c73e5f03", Level: slog.LevelInfo,
			Ends:    "rebuild-begin",
			Text:    "A replica has been rebuilt",
			Meaning: "It is complete and votes again. The old copy is deleted.",
		},
		{
			Name: "rebuild-held", ID: "5c5b1a8fc2234879aab6a6dd52fa0786", Level: slog.LevelWarn,
			Text:    "A replica cannot be rebuilt now",
			Meaning: "The disk has failed, for the reason given. The volume continues on its other replicas.",
			Next: "Repair the disk. The agent retries automatically. If trinas status shows no replica on " +
				"this node, the progress was lost: run trinas volume rebuild VOLUME again.",
			Every: time.Minute,
		},
		{
			Name: "rebuild-left", ID: "ead9fc04838d42a18cdba87d80ec3236", Level: slog.LevelWarn,
			Text: "An old copy of a replica is left over",
			Meaning: "An earlier version was deleting it after a rebuild when the power failed. It is not " +
				"used, but takes space.",
			Next: "Remove the directory that the message names.",
		},
		{
			Name: "verify-begin", ID: "20d5bc0a9f2a4818bda9d84606b331eb", Level: slog.LevelInfo,
			Text: "A verification has begun",
			Meaning: "The volume's replicas are checked and compared while it is in use. trinas verify " +
				"VOLUME --status shows the progress.",
		},
		{
			Name: "verify-end", ID: "ed91ddfefefe44769e135a95f80c46ec", Level: slog.LevelInfo,
			Ends: "verify-begin",
			Text: "A verification has ended",
			Meaning: "The message says how many ranges differed, and how many of them are still damaged. " +
				"If it names nodes as unverified, their replicas were unavailable for some of it.",
			Next: "If damaged is not 0, see the verify-damage events and run trinas verify VOLUME --repair.",
		},
		{
			Name: "verify-damage", ID: "115302559b394556bab1f98759b1b5a7", Level: slog.LevelError,
			Text: "Replicas of a volume differ",
			Meaning: "On the named nodes a range of the file differs from the right copy, is missing, is " +
				"unreadable or has a wrong checksum. A primary never serves data that is missing or has a " +
				"wrong checksum: it fetches the right data from the others at once. A primary that " +
				"differs in another way hands over. If no copy is known to be right (no majority agrees), " +
				"all replicas stay as they are.",
			Next: "Unless a repair has started (REPAIR), run trinas verify VOLUME --repair. On the named " +
				"node, check the kernel log for disk errors, and look for other programs that write to " +
				"the data directory. If no majority agrees, restore the file from a backup.",
		},
		{
			Name: "verify-repaired", ID: "b22845b62f8b42ad832fbf6efdf61b98", Level: slog.LevelInfo,
			Text: "A damaged range is repaired",
			Meaning: "The named nodes now have the right data. If the bytes that were replaced could have " +
				"been the right ones, they are kept in the volume's directory .trinas-replaced.",
		},
		{
			Name: "file-damaged", ID: "ed281d0e3d7a4b9ca54c00ab752b8562", Level: slog.LevelError,
			Text: "A file that this node needs at its next start is damaged",
			Meaning: "The file on the disk is missing, unreadable, or not what the agent has written. The running " +
				"agent has the right content in memory. After a restart, the node or one of its replicas " +
				"may fail.",
			Next: "Unless file-repaired follows, run trinas verify VOLUME --repair before this node restarts. " +
				"Check the kernel log for disk errors, and look for other programs that write to the data " +
				"directory.",
		},
		{
			Name: "file-repaired", ID: "dddab743cd2e4c3691b968d38d7678a7", Level: slog.LevelInfo,
			Text:    "A damaged file is repaired",
			Meaning: "The file was rewritten from memory, or the node no longer needs it.",
		},
		{
			Name: "read-refused", ID: "03eb72d8a05d4d10b28d6a180ebac222", Level: slog.LevelError,
			Text: "A read was refused because the data is damaged",
			Meaning: "A block of the file is lost or has a wrong checksum on the volume's primary, and no other replica " +
				"has supplied the right data. The reader got an I/O error. The rest of the file can be " +
				"read, and resyncs and merges continue. Overwriting or discarding the block cures it.",
			Next: "trinas health lists the block with its guest, image and snapshots, and names the next step. " +
				"If a replica is down, bring it back: the block is then repaired automatically.",
			Every: time.Minute,
		},
		{
			Name: "read-unchecked", ID: "542c185fd384494a88ea8a896185b9ae", Level: slog.LevelWarn,
			Text: "Data without checksums is served unchecked",
			Meaning: "The primary has lost the checksums of some blocks, or never had any, and no other replica " +
				"is available to confirm them. Nothing says that they are damaged, so guests get them as they " +
				"are. They are compared when another replica is back, and verify-damage follows if they differ.",
			Next:  "Bring the other replicas back: trinas status.",
			Every: time.Minute,
		},
		{
			Name: "disk-read-error", ID: "6cce380dc4d442678087e249c36599f8", Level: slog.LevelError,
			Text: "The data disk has an unreadable sector",
			Meaning: "The affected block is fetched from another replica and written again, and the replica " +
				"stays in service. After 50 errors within 10 minutes, the node gives up those of its replicas " +
				"that their volumes can spare.",
			Next: "Check the disk with smartctl, and replace it. trinas verify VOLUME --repair finds and " +
				"repairs the other unreadable sectors. trinas health counts them.",
			Every: time.Minute,
		},
		{
			Name: "verify-paused", ID: "d6df5e6d262c4b96ad21e1797fe05fa2", Level: slog.LevelWarn,
			Text: "A verification is waiting",
			Meaning: "It waits while a replica moves to another node, and for 10 seconds for one that is unavailable. " +
				"It then continues automatically.",
			Next:  "See the reason in the message, and trinas status.",
			Every: time.Minute,
		},
		{
			Name: "verify-forgotten", ID: "ae52fb06d62f4fd591d42bc101bc10fa", Level: slog.LevelWarn,
			Text: "A requested verification has not started",
			Meaning: "The volume's primary changed before it started, and the new primary did not take it " +
				"over. Only agents up to release 0.5.0 lose a request in that way.",
			Next: "Run trinas verify VOLUME again.",
		},
		{
			Name: "rescue-changed", ID: "1d3f045e798f4af7af8f85354f152d49", Level: slog.LevelWarn,
			Text: "trinas rescue has read data with a wrong checksum",
			Meaning: "The disk has changed the data, or cannot read it. Or the data is newer than the state that rescue shows: " +
				"the node had written it, but its log does not say that it was committed.",
			Next: "Compare the file with another node's copy, if there is one.",
		},
		{
			Name: "verify-note-lost", ID: "d02c4945ed684d63a39878187e73819f", Level: slog.LevelWarn,
			Text: "The time of a replica's last verification is unknown",
			Meaning: "The file that records it cannot be read. The other replicas have it too. If they do not, " +
				"the next verification starts early.",
		},
		{
			Name: "replica-missing", ID: "48a13ba11647471d9fc59d1f24b8faa4", Level: slog.LevelWarn,
			Text: "A volume lacks a replica",
			Meaning: "A replica left the volume for a rebuild, and its node was lost before it rejoined. No " +
				"node is creating it now. The volume blocks if it loses another replica.",
			Next: "Follow the message: bring the unreachable node back, create the replica on another node " +
				"(trinas volume rebuild VOLUME NODE), or join a new node (trinas token).",
		},
		{
			Name: "one-copy", ID: "c33a492d405b4b46bf23cb1563e87b1c", Level: slog.LevelWarn,
			Text: "A volume's writes are on one disk only",
			Meaning: "The other data node is unreachable or a second behind, and the witness has let this node " +
				"continue alone. Until the other has caught up, a failure of this node blocks the " +
				"guests, and the loss of its disk loses their new writes.",
			Next: "trinas status says what the other node lacks. Start it, or replace it (trinas node " +
				"replace).",
		},
		{
			Name: "two-copies", ID: "27928f5539be42a0bc46e2e47db12d6c", Level: slog.LevelInfo,
			Ends:    "one-copy",
			Text:    "A volume's writes are on two disks again",
			Meaning: "The other data node has caught up.",
		},
		{
			Name: "votes-not-kept", ID: "4df54abf47944cd6a06659ceb29e91ae", Level: slog.LevelError,
			Text:    "The witness cannot write to its disk",
			Meaning: "It cannot vote. Guests continue while both data nodes are up, and wait if one fails.",
			Next: "Repair the disk or free space; the agent retries every second. Or replace the witness " +
				"(trinas node replace).",
		},
		{
			Name: "replica-added", ID: "09d5f940b49846809eb777d17a780573", Level: slog.LevelInfo,
			Ends: "replica-missing",
			Text: "A missing replica is being created on another node",
			Meaning: "It is copied from the others. The node that was to create it has left the cluster, or " +
				"was unreachable for placement.replace_after.",
			Next: "trinas status shows the progress.",
		},
		{
			Name: "replica-replaced", ID: "44378d31c351434eafcc124c02d59b6a", Level: slog.LevelWarn,
			Text: "The replica of a long-unreachable node moves to another node",
			Meaning: "placement.replace_after has passed. The new replica is copied from the others. The old " +
				"node stays a member, and deletes its copy of the volume when it returns.",
			Next: "trinas status shows the progress. If the node will not return, run trinas node remove.",
		},
		{
			Name: "replica-not-closed", ID: "29fc84b729254ecf8f5849caae6d1942", Level: slog.LevelError,
			Text:    "A replica was not closed cleanly",
			Meaning: "Its files could not be flushed. The log has the missing writes.",
			Next:    "If it happens again, check the kernel log for disk errors.",
		},
		{
			Name: "resync-begin", ID: "858b85a9f89d4d79a8f402baaa97f257", Level: slog.LevelInfo,
			Text: "A replica has started a resync",
			Meaning: "It was away for longer than the log reaches back. The data that has changed since is " +
				"copied from the primary, or an interrupted resync continues.",
			Next: "trinas status shows the progress.",
		},
		{
			Name: "resync-refused", ID: "6d0c3f0b8a7e4c5d9b21e47f53a9c816", Level: slog.LevelError,
			Text: "A replica cannot resync for lack of memory",
			Meaning: "The volume's metadata needs more than one and a half times this node's memory.tables. " +
				"The replica stays out of date, and retries every second.",
			Next: "Raise memory.tables on this node and restart its agent, add memory, or delete snapshots.",
		},
		{
			Name: "resync-end", ID: "ddcfc828fd8d439d960c34ece89639b7", Level: slog.LevelInfo,
			Text:    "A replica has finished its resync",
			Meaning: "The copy is complete, and the rest comes from the log.",
		},
		{
			Name: "replica-removed", ID: "91b2e743c5ee46858f1df13d5e290a1e", Level: slog.LevelInfo,
			Text:    "A replica was removed from this node",
			Meaning: "Its volume was deleted, or has moved to other nodes.",
		},
		{
			Name: "replica-not-removed", ID: "9988c98e1d324bb6a6d53517e23462dd", Level: slog.LevelError,
			Text: "The files of a former replica cannot be deleted",
			Meaning: "This node no longer has a replica of the volume, but the files take space until the " +
				"agent restarts.",
			Next:  "Check the file system of data_dir, then run systemctl restart trinas.",
			Every: time.Minute,
		},
		{
			Name: "volume-moved", ID: "73b34ec38dea421b95f87ce21102bc8e", Level: slog.LevelInfo,
			Shared:  true,
			Text:    "A volume has moved to other nodes",
			Meaning: "The new nodes have all its data. The former ones delete their replicas.",
		},
		{
			Name: "volume-grows", ID: "6316d66c356e45dfa15c27b91ac32879", Level: slog.LevelInfo,
			Text: "A volume gets more replicas",
			Meaning: "It was created with one replica, when the cluster had fewer than three nodes. The new " +
				"replicas are copied from that one.",
			Next: "trinas status shows the progress. Once they are UpToDate, the volume tolerates a node " +
				"failure.",
		},
		{
			Name: "placement-failed", ID: "e9d458db69114667ab3bf3103d624862", Level: slog.LevelWarn,
			Text:    "A volume's replicas cannot be changed now",
			Meaning: "The agent retries automatically.",
			Next:    "If it persists, run trinas health.",
			Every:   time.Minute,
		},
		{
			Name: "image-active", ID: "8b419602111b437da8c1701d5fa2e22c", Level: slog.LevelInfo,
			Text:    "An image is active on this node",
			Meaning: "From now on only this node writes to it.",
		},
		{
			Name: "image-inactive", ID: "28f66e2f951f43409d7fdd1da9690074", Level: slog.LevelInfo,
			Text:    "An image is no longer active on this node",
			Meaning: "Its guest has stopped or migrated.",
		},
		{
			Name: "image-in-use", ID: "1ef0bf99b31c4666b0e03c5041da030f", Level: slog.LevelWarn,
			Text:    "An image that is open cannot be removed or renamed",
			Meaning: "A process on this node has it open over NBD. The program that tried was told \"Operation not permitted\".",
			Next:    "Stop the guest, or detach the disk from it.",
		},
		{
			Name: "image-imported", ID: "04cecb7e941749feb534ec1e0b3b1a8f", Level: slog.LevelInfo,
			Text:    "A file was imported",
			Meaning: "trinas image import has created or replaced it. All of it is on the disks of a majority.",
		},
		{
			Name: "image-resized", ID: "838f52a3c19a42798a88097b76693d07", Level: slog.LevelInfo,
			Text:    "An image was resized",
			Meaning: "trinas image resize has changed its size. If it has shrunk, the data beyond the new size is gone.",
		},
		{
			Name: "image-removed", ID: "4dc0d9d963904d5a94d4bc366cebab12", Level: slog.LevelInfo,
			Text:    "A file was removed",
			Meaning: "trinas image rm has removed it. Snapshots that were kept can still be cloned or exported.",
		},
		{
			Name: "leftover-removed", ID: "4d941fb6e6e84c00952ccbea2c3df2ec", Level: slog.LevelInfo,
			Text:    "A leftover temporary file was removed",
			Meaning: "An import, export or benchmark was interrupted, and its agent could not remove the file at that time.",
		},
		{
			Name: "snapshot-made", ID: "eb283cc455434453a71280bf8784b6a1", Level: slog.LevelInfo,
			Text:    "A snapshot of images was taken",
			Meaning: "Their content at that moment is kept until the snapshot is deleted.",
		},
		{
			Name: "snapshot-deleted", ID: "bef50ddabc58492db72746fc3456b1fe", Level: slog.LevelInfo,
			Text:    "A snapshot of images was deleted",
			Meaning: "The space that only this snapshot used is reclaimed in the background.",
		},
		{
			Name: "snapshot-rollback", ID: "f01317f5635c4d5c9015cdfea4892db4", Level: slog.LevelInfo,
			Text:    "Images were rolled back to a snapshot",
			Meaning: "As requested, everything written to them since the snapshot is lost.",
		},
		{
			Name: "image-cloned", ID: "5177e88223434ff9a013b9b7e5e63494", Level: slog.LevelInfo,
			Text:    "An image was cloned",
			Meaning: "The two images share unchanged blocks.",
		},
		{
			Name: "image-fenced", ID: "395d28caf83048ba8b7b86ac926ce43c", Level: slog.LevelError,
			Text: "Writes to an image are refused on this node",
			Meaning: "The image has since been activated on another node, and two guests on one image would " +
				"destroy it. Or trinas node survive has recovered its volume, which may lack some of the " +
				"guest's writes.",
			Next: "Stop its guest on this node. After trinas node survive, start it again.",
		},
		{
			Name: "fence-lifted", ID: "e91d55c74f20427794fbb2c598d79699", Level: slog.LevelInfo,
			Text: "A fenced node may write an image again",
			Meaning: "A start on another node had fenced it, and has ended without changing the image. " +
				"Only release 0.7.0 lifts a fence.",
			Next: "Make sure that the guest runs on only one node, and upgrade all nodes.",
		},
		{
			Name: "image-set-back", ID: "7be3752e9fad4603a44db8ce3fc7ae2c", Level: slog.LevelWarn,
			Shared: true,
			Text:   "An active image may have lost writes, and is fenced",
			Meaning: "trinas node survive has recovered its volume from one replica, which may lack writes that the guest saw acknowledged. " +
				"The guest gets I/O errors for its writes, because it would corrupt its file systems if it continued.",
			Next: "Stop the guest and start it again. A reboot from inside the guest is not enough.",
		},
		{
			Name: "guest-killed", ID: "7b892c8473a4449bbe617d8e71b9bf87", Level: slog.LevelError,
			Text: "A guest was killed, so that HA starts it on another node",
			Meaning: "Its I/O waited for a volume that this node cannot reach, while corosync had a majority " +
				"(ha.kill_stuck).",
			Next: "Check the network between the agents (trinas health, trinas check).",
		},
		{
			Name: "guests-left", ID: "30156a0b0f7e4036b036783708862aff", Level: slog.LevelWarn,
			Text:    "Guests with blocked storage on this node are not killed",
			Meaning: "Killing them would not help, or may not, for the reason given.",
			Next:    "Check the network between the agents (trinas health, trinas check).",
			Every:   time.Minute,
		},
		{
			Name: "ha-evacuated", ID: "ece0d829e4ff4bef8a11b582ba4cfc89", Level: slog.LevelWarn,
			Text: "HA is told to move this node's guests away",
			Meaning: "Its replica is out of service, or the disk of its log is slow (ha.evacuate). The " +
				"maintenance mode ends automatically when the node has been healthy for ha.return_after.",
			Next: "Check the disk under data_dir. ha-manager status shows the progress. To keep the node in " +
				"maintenance until you end it, remove /etc/pve/priv/trinas/NODE.evacuated.",
		},
		{
			Name: "ha-left", ID: "0618b28d7e7a4e66baa27e8455daaad1", Level: slog.LevelInfo,
			Shared: true,
			Text:   "trinas no longer manages a node's maintenance mode",
			Meaning: "An admin has ended the mode that ha.evacuate had started, or has requested it again and " +
				"so taken it over. The agents end only a mode that they have started.",
		},
		{
			Name: "ha-returned", ID: "207d05d7261a467e972601f9ac22e495", Level: slog.LevelInfo,
			Text:    "HA is told that this node can have guests again",
			Meaning: "The node is healthy, and the maintenance mode that the agent had started has ended.",
		},
		{
			Name: "ha-evacuate-failed", ID: "97fa495a7d2b4d7dacc5d57f50291031", Level: slog.LevelWarn,
			Text: "HA cannot be told to move guests away, or that they can come back",
			Meaning: "The command has failed, or HA would refuse it, for the reason given. The agent retries " +
				"every minute.",
			Next: "Check that /etc/pve has quorum. To do it by hand, use ha-manager crm-command " +
				"node-maintenance.",
			Every: time.Minute,
		},
		{
			Name: "operation-refused", ID: "c1c16cd810f04251ab7c62d91a34d98a", Level: slog.LevelWarn,
			Text: "A node could not carry out an operation",
			Meaning: "The other node's agent answered with an error. The request is sent again until it " +
				"succeeds.",
			Next:  "If it persists, that node's journal says why.",
			Every: time.Minute,
		},
		{
			Name: "answer-garbled", ID: "0cab48e128fd4d30bda3e116b1386a25", Level: slog.LevelError,
			Text:    "A node's answer cannot be understood",
			Meaning: "The request is resent until it succeeds. The agents may be of incompatible versions.",
			Next:    "Install the same version on all nodes.",
			Every:   time.Minute,
		},
		{
			Name: "raft-error", ID: "3242d8308083470f9fd2ca048fbf6779", Level: slog.LevelError,
			Text:    "The consensus library reports an error",
			Meaning: "It has refused something that should not happen. Nothing was acknowledged because of it.",
			Next:    "Report it as a bug, with the messages around it.",
			Every:   time.Minute,
		},
	}
}
