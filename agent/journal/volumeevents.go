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
			Meaning: "Requests of all nodes go to it. Without the field TRINAS_VOLUME it is the " +
				"cluster's own state that has a new primary.",
		},
		{
			Name: "primary-follows", ID: "3ca7447f0818403fb7fe0ffa971846f2", Level: slog.LevelInfo,
			Text: "A volume's primary has gone to the node that uses it",
			Meaning: "Three quarters or more of the volume's requests have come from that node for half a minute, for instance since its " +
				"guest has moved. They do without the way over the network there.",
		},
		{
			Name: "cluster-file-bad", ID: "4c184c7148754f579a44e1941d9f3784", Level: slog.LevelWarn,
			Text: "A file with the cluster's state is damaged or lost",
			Meaning: "One of cluster/state and cluster/state-2 below data_dir, which hold the same. The node has started with the other one " +
				"and has written this one anew; nothing is lost.",
			Next: "Check the disk. If both are lost the agent does not start any more, and the node is to be replaced: trinas node replace.",
		},
		{
			Name: "replica-failed", ID: "3cee1601cb8b441088a6340c3502a4d2", Level: slog.LevelError,
			Text: "A replica has left service",
			Meaning: "Its disk did not do what it must, or its files are damaged. The volume goes on " +
				"with its other replicas, and this node's guests are served through them. Until it " +
				"is mended, one more failure may stop the volume.",
			Next: "Mend the disk. The agent tries by itself whether it answers again; at once by trinas volume " +
				"retry VOLUME on this node. If the replica's files or its log are damaged: trinas volume rebuild VOLUME.",
			// The volume and its Raft group both say so.
			Every: time.Minute,
		},
		{
			Name: "replica-back", ID: "6194f5b6ff314e129bebbf188f0f5a5c", Level: slog.LevelInfo,
			Ends:    "replica-failed",
			Text:    "A replica is back in service",
			Meaning: "The disk of a replica that had failed answers again. The replica replays its log; trinas status shows when it is UpToDate.",
		},
		{
			Name: "rebuild-begin", ID: "2e211b9084b14c1eba1161c590e2d2e6", Level: slog.LevelInfo,
			Text: "A replica is made anew from the others",
			Meaning: "An admin has asked for it (trinas volume rebuild). The replica leaves the volume, which goes on with the others, " +
				"and joins again, empty; what it had is kept in rebuild/ below data_dir until the new one is complete, unless it was to be discarded.",
			Next: "trinas status shows how far it is.",
		},
		{
			Name: "rebuild-end", ID: "93438d1003714bff837d6164c73e5f03", Level: slog.LevelInfo,
			Ends:    "rebuild-begin",
			Text:    "A replica was made anew",
			Meaning: "It has everything and counts again. What it had before is removed.",
		},
		{
			Name: "rebuild-held", ID: "5c5b1a8fc2234879aab6a6dd52fa0786", Level: slog.LevelWarn,
			Text:    "A replica cannot be made anew now",
			Meaning: "The disk did not do what it must, for the reason in the line. The volume goes on with its other replicas.",
			Next:    "Mend the disk. It is tried again by itself; if it was forgotten how far it is (trinas status shows no replica of this node), trinas volume rebuild VOLUME.",
			Every:   time.Minute,
		},
		{
			Name: "rebuild-left", ID: "ead9fc04838d42a18cdba87d80ec3236", Level: slog.LevelWarn,
			Text:    "An old copy of a replica is left over",
			Meaning: "A version before this one removed it after a rebuild, and a power cut came between. Nothing reads it; it takes space.",
			Next:    "Remove the folder that the line names.",
		},
		{
			Name: "verify-begin", ID: "20d5bc0a9f2a4818bda9d84606b331eb", Level: slog.LevelInfo,
			Text:    "A verification has begun",
			Meaning: "The volume's replicas are compared byte for byte while it is in use; trinas verify --status shows how far it is.",
		},
		{
			Name: "verify-end", ID: "ed91ddfefefe44769e135a95f80c46ec", Level: slog.LevelInfo,
			Ends:    "verify-begin",
			Text:    "A verification has ended",
			Meaning: "The line says how many ranges were found to differ, and how many of them are damaged still.",
			Next:    "If damaged is not 0: trinas verify VOLUME --repair, and see the lines verify-damage.",
		},
		{
			Name: "verify-damage", ID: "115302559b394556bab1f98759b1b5a7", Level: slog.LevelError,
			Text:    "Replicas of a volume differ",
			Meaning: "What the nodes named have of a range of the file is not what most replicas have, is missing or cannot be read; or its checksum was found to be wrong as it was read. A primary gives out nothing whose checksum is wrong: it gets the right bytes from the others at once. Until it is repaired, who reads bytes without a checksum in that range from such a replica gets wrong ones; a primary that has it hands over. Where no majority agrees it stays as it is, on all.",
			Next:    "trinas verify VOLUME --repair copies what most replicas have, unless that is on its way (REPAIR). Look at the kernel's messages for the disk of the node named, and at what else writes below its data directory. Where no majority agrees, restore the file from a backup.",
		},
		{
			Name: "verify-repaired", ID: "b22845b62f8b42ad832fbf6efdf61b98", Level: slog.LevelInfo,
			Text:    "A damaged range is repaired",
			Meaning: "The nodes named have what most replicas have, and that was compared again; or what the checksums of the range say.",
		},
		{
			Name: "read-refused", ID: "03eb72d8a05d4d10b28d6a180ebac222", Level: slog.LevelError,
			Text:    "A read was refused, since the bytes are damaged",
			Meaning: "The checksum of a block of the file is wrong on the volume's primary, and no other replica gave the right bytes within 3 seconds. Who read it was told of an I/O error; the rest of the file can be read. A replica that is brought up to date waits.",
			Next:    "See that the other nodes are up: trinas status. Each read tries again. If all replicas are UpToDate and it goes on, trinas verify VOLUME tells which are damaged; where no majority agrees, restore the file from a backup.",
			Every:   time.Minute,
		},
		{
			Name: "verify-paused", ID: "d6df5e6d262c4b96ad21e1797fe05fa2", Level: slog.LevelWarn,
			Text:    "A verification waits",
			Meaning: "All replicas have to be in touch, in service and of a version that can verify. It goes on by itself.",
			Next:    "See the reason in the line, and trinas status.",
			Every:   time.Minute,
		},
		{
			Name: "verify-forgotten", ID: "ae52fb06d62f4fd591d42bc101bc10fa", Level: slog.LevelWarn,
			Text: "A verification that was asked for does not begin",
			Meaning: "The volume's primary changed before it had begun, and the new one did not take it up. The next " +
				"scheduled one comes as ever.",
			Next: "Ask again: trinas verify VOLUME.",
		},
		{
			Name: "rescue-changed", ID: "1d3f045e798f4af7af8f85354f152d49", Level: slog.LevelWarn,
			Text: "A file that trinas rescue reads has bytes with another checksum than they should have",
			Meaning: "The disk has changed them, or they are newer than what is shown: the node had written them, and its log does not " +
				"tell that they were committed.",
			Next: "Compare the file with another node's copy, if there is one.",
		},
		{
			Name: "verify-note-lost", ID: "d02c4945ed684d63a39878187e73819f", Level: slog.LevelWarn,
			Text:    "When a replica was verified last is not known",
			Meaning: "The file with it cannot be read. The other replicas know, too; else the next verification comes earlier.",
		},
		{
			Name: "replica-missing", ID: "48a13ba11647471d9fc59d1f24b8faa4", Level: slog.LevelWarn,
			Text: "A volume lacks a replica",
			Meaning: "One left the volume to be made anew, and its node was lost before it was there again. The volume stands still if another of " +
				"its replicas is lost. No node makes the missing one now.",
			Next: "What the line says: see to the node that is out of touch, have another one make the replica (trinas volume rebuild VOLUME NODE), " +
				"or let another node join (trinas token).",
		},
		{
			Name: "one-copy", ID: "c33a492d405b4b46bf23cb1563e87b1c", Level: slog.LevelWarn,
			Text: "A volume's writes are on one disk only",
			Meaning: "The other node with data is away, or a second behind, and the witness has let this one go on. Until that node has caught up, " +
				"guests stop if this one fails, and what they write is lost with its disk.",
			Next: "trinas status says what the other node lacks: start it, or put a new one in its place (trinas node replace).",
		},
		{
			Name: "two-copies", ID: "27928f5539be42a0bc46e2e47db12d6c", Level: slog.LevelInfo,
			Ends:    "one-copy",
			Text:    "A volume's writes are on two disks again",
			Meaning: "The other node with data has caught up.",
		},
		{
			Name: "votes-not-kept", ID: "4df54abf47944cd6a06659ceb29e91ae", Level: slog.LevelError,
			Text:    "The witness cannot write to its disk",
			Meaning: "It gives no votes. Guests go on while both nodes with data are there, and wait if one fails.",
			Next:    "Mend the disk or make room; the agent tries again every second. Or put a new witness in its place (trinas node replace).",
		},
		{
			Name: "replica-added", ID: "09d5f940b49846809eb777d17a780573", Level: slog.LevelInfo,
			Ends:    "replica-missing",
			Text:    "The replica that a volume lacks is made on another node",
			Meaning: "It is copied from the others. Whoever was to make it before has left the cluster, or was out of touch for placement.replace_after.",
			Next:    "trinas status shows how far it is.",
		},
		{
			Name: "replica-replaced", ID: "44378d31c351434eafcc124c02d59b6a", Level: slog.LevelWarn,
			Text:    "A node was out of touch for long: another gets its replica",
			Meaning: "placement.replace_after has passed. The new replica is copied from the others; the old node stays a member, and deletes what it has of the volume when it is back.",
			Next:    "trinas status shows how far it is. trinas node remove takes a node out of the cluster that does not come back.",
		},
		{
			Name: "replica-not-closed", ID: "29fc84b729254ecf8f5849caae6d1942", Level: slog.LevelError,
			Text:    "A replica was not closed cleanly",
			Meaning: "Its files could not be written out. The log has what is missing.",
			Next:    "If it comes again look at the kernel's messages for the disk.",
		},
		{
			Name: "resync-begin", ID: "858b85a9f89d4d79a8f402baaa97f257", Level: slog.LevelInfo,
			Text: "A replica is being brought up to date",
			Meaning: "It was away for longer than the log reaches: what has changed since is copied from " +
				"the primary.",
			Next: "trinas status shows how far it is.",
		},
		{
			Name: "resync-end", ID: "ddcfc828fd8d439d960c34ece89639b7", Level: slog.LevelInfo,
			Text:    "A replica is up to date again",
			Meaning: "The copying is done; the rest comes from the log.",
		},
		{
			Name: "replica-removed", ID: "91b2e743c5ee46858f1df13d5e290a1e", Level: slog.LevelInfo,
			Text:    "A replica was removed from this node",
			Meaning: "Its volume was deleted, or is kept on other nodes now.",
		},
		{
			Name: "replica-not-removed", ID: "9988c98e1d324bb6a6d53517e23462dd", Level: slog.LevelError,
			Text: "What is left of a replica cannot be removed",
			Meaning: "The volume is not kept on this node any more, but its files take space until the " +
				"agent is started again.",
			Next:  "Look at the file system of data_dir, then systemctl restart trinas.",
			Every: time.Minute,
		},
		{
			Name: "volume-moved", ID: "73b34ec38dea421b95f87ce21102bc8e", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A volume has moved to other nodes",
			Meaning: "The nodes that it moved to have everything; those that it left remove their " +
				"replicas.",
		},
		{
			Name: "volume-grows", ID: "6316d66c356e45dfa15c27b91ac32879", Level: slog.LevelInfo,
			Text:    "A volume gets more replicas",
			Meaning: "It was made while the cluster had fewer than three nodes, and has one replica. The new ones are copied from that.",
			Next:    "trinas status shows how far they are. Once they are UpToDate, a node may be lost.",
		},
		{
			Name: "placement-failed", ID: "e9d458db69114667ab3bf3103d624862", Level: slog.LevelWarn,
			Text:    "It cannot be changed now which nodes keep a volume",
			Meaning: "It is tried again by itself.",
			Next:    "If it goes on: trinas status.",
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
			Meaning: "Its guest has ended, or moved.",
		},
		{
			Name: "image-in-use", ID: "1ef0bf99b31c4666b0e03c5041da030f", Level: slog.LevelWarn,
			Text:    "An image that is open cannot be removed or renamed",
			Meaning: "A process on this node has it open over NBD. The program that tried was told \"Operation not permitted\".",
			Next:    "Stop the guest, or detach the disk from it.",
		},
		{
			Name: "snapshot-made", ID: "eb283cc455434453a71280bf8784b6a1", Level: slog.LevelInfo,
			Text:    "A snapshot of images was made",
			Meaning: "What they held at that moment is kept until the snapshot is deleted.",
		},
		{
			Name: "snapshot-deleted", ID: "bef50ddabc58492db72746fc3456b1fe", Level: slog.LevelInfo,
			Text:    "A snapshot of images was deleted",
			Meaning: "What it alone had becomes free space by and by.",
		},
		{
			Name: "snapshot-rollback", ID: "f01317f5635c4d5c9015cdfea4892db4", Level: slog.LevelInfo,
			Text:    "Images are again what they were at a snapshot",
			Meaning: "What was written to them since is lost, as somebody has asked for.",
		},
		{
			Name: "image-cloned", ID: "5177e88223434ff9a013b9b7e5e63494", Level: slog.LevelInfo,
			Text:    "A new image was made of what another one holds",
			Meaning: "They share what neither of them changes.",
		},
		{
			Name: "image-fenced", ID: "395d28caf83048ba8b7b86ac926ce43c", Level: slog.LevelError,
			Text: "Writes to an image are refused on this node",
			Meaning: "It was activated on another node since, and two guests on one image would destroy it. Or trinas node survive " +
				"has recovered its volume, which may lack writes of the guest.",
			Next: "Stop its guest on this node. After trinas node survive, start it again.",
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
			Meaning: "Its I/O waited for a volume that this node is cut off from, while corosync has a " +
				"majority (ha.kill_stuck).",
			Next: "Look at the network between the agents (trinas status, trinas check).",
		},
		{
			Name: "guests-left", ID: "30156a0b0f7e4036b036783708862aff", Level: slog.LevelWarn,
			Text:    "Guests whose storage is stuck on this node are left as they are",
			Meaning: "Killing them would not help, or it cannot be made sure that it would, for the reason in the line.",
			Next:    "Look at the network between the agents (trinas status, trinas check).",
			Every:   time.Minute,
		},
		{
			Name: "ha-evacuated", ID: "ece0d829e4ff4bef8a11b582ba4cfc89", Level: slog.LevelWarn,
			Text: "HA is told to move this node's guests away",
			Meaning: "Its replica is out of service or the disk of its log is slow (ha.evacuate). The " +
				"maintenance mode ends by itself when the node has been well for ha.return_after.",
			Next: "Look after the disk under data_dir. ha-manager status shows how far HA is. To keep the node in maintenance " +
				"until you end it: rm /etc/pve/priv/trinas/NODE.evacuated.",
		},
		{
			Name: "ha-left", ID: "0618b28d7e7a4e66baa27e8455daaad1", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A node's maintenance mode is not trinas's any more",
			Meaning: "Somebody has ended the mode that ha.evacuate had begun, or has asked for it again and so taken it over. " +
				"The agents end no mode that is not theirs.",
		},
		{
			Name: "ha-returned", ID: "207d05d7261a467e972601f9ac22e495", Level: slog.LevelInfo,
			Text:    "HA is told that this node can have guests again",
			Meaning: "The node is well; the maintenance mode that the agent had begun has ended.",
		},
		{
			Name: "ha-evacuate-failed", ID: "97fa495a7d2b4d7dacc5d57f50291031", Level: slog.LevelWarn,
			Text:    "HA cannot be told to move guests away, or that they can come back",
			Meaning: "The command failed, or HA would not take it, for the reason in the line. It is tried again every minute.",
			Next:    "See that /etc/pve has quorum. By hand: ha-manager crm-command node-maintenance.",
			Every:   time.Minute,
		},
		{
			Name: "operation-refused", ID: "c1c16cd810f04251ab7c62d91a34d98a", Level: slog.LevelWarn,
			Text: "A node could not carry out an operation",
			Meaning: "The other node's agent answered with an error. The request is sent again until it " +
				"succeeds.",
			Next:  "If it goes on: the log of that node says why.",
			Every: time.Minute,
		},
		{
			Name: "answer-garbled", ID: "0cab48e128fd4d30bda3e116b1386a25", Level: slog.LevelError,
			Text: "A node's answer cannot be understood",
			Meaning: "The request is sent again until it succeeds. Agents of versions that do not fit " +
				"may be the cause.",
			Next:  "Install the same version on all nodes.",
			Every: time.Minute,
		},
		{
			Name: "raft-error", ID: "3242d8308083470f9fd2ca048fbf6779", Level: slog.LevelError,
			Text: "The consensus library reports an error",
			Meaning: "It refused something that should not happen. Nothing was acknowledged because of " +
				"it.",
			Next:  "Report it with the lines around it.",
			Every: time.Minute,
		},
	}
}
