package journal

import (
	"log/slog"
	"time"
)

// clusterEvents are those of the cluster and its nodes.
func clusterEvents() []Event {
	return []Event{
		{
			Name: "peer-up", ID: "a43a7d591336424588fdd94144231c84", Level: slog.LevelInfo,
			Shared:  true,
			Ends:    "peer-down",
			Text:    "A node is connected",
			Meaning: "All connections to it are established.",
		},
		{
			Name: "peer-down", ID: "492f7d20907d4e768b3b63e8246e43c2", Level: slog.LevelWarn,
			Shared: true,
			Text:   "The connection to a node is lost",
			Meaning: "Its agent has stopped, or the network has failed. Volumes continue while a majority of " +
				"their replicas is reachable.",
			Next: "If it persists, run trinas health. Then check the agent on that node, and the network.",
		},
		{
			Name: "peer-unreachable", ID: "955de5c9d4f14899bb9d40c1c2c044d1", Level: slog.LevelWarn,
			Shared:  true,
			Text:    "A node is unreachable",
			Meaning: "The agent keeps trying, and logs each reason once.",
			Next: "Check that the agent runs there, and that port 7370 is open between the nodes. If the " +
				"node has a new address and does not connect within seconds, use trinas node address.",
		},
		{
			Name: "address-changed", ID: "0d0c01bb73f94715b9e9b6171ae5743f", Level: slog.LevelInfo,
			Text: "This node has a new address",
			Meaning: "The address comes from peer.advertise in trinas.toml, or the agent has detected it. The " +
				"agent tells the other nodes, which then connect there.",
		},
		{
			Name: "node-moved", ID: "b92c68ea91d64c3f83ed863173c3b90f", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A node has a new address",
			Meaning: "It has advertised the address and answers there. The cluster stores the address as soon " +
				"as it has a majority, and no node that is too old for that.",
		},
		{
			Name: "address-unreachable", ID: "814f7734c61a4d9683eb3187d5a7af31", Level: slog.LevelWarn,
			Shared: true,
			Text:   "A node is unreachable at the address that it advertises",
			Meaning: "It stays connected at its previous address. If that fails too, this node cannot reach " +
				"it.",
			Next: "On that node, set peer.advertise to an address that the others reach, or remove the " +
				"setting, and run systemctl restart trinas. Or open port 7370 in the firewall.",
		},
		{
			Name: "address-unknown", ID: "398029f36fa74f2ab8435d14df47570a", Level: slog.LevelWarn,
			Text: "This node does not know which address to advertise",
			Meaning: "This host no longer has the address that the other nodes know. A new one cannot be " +
				"detected, for the reason given.",
			Next: "Bring the address back, or set peer.network or peer.advertise in trinas.toml, then " +
				"systemctl restart trinas.",
		},
		{
			Name: "node-twice", ID: "7509962a4d374552bf9879f64d7e4416", Level: slog.LevelError,
			Shared: true,
			Text:   "A node runs on two machines",
			Meaning: "A machine or a data directory was copied, and both copies are running. The one that has " +
				"run longer (address) continues as the node. The other one (younger) is refused by all " +
				"nodes, and its agent stops serving. The volumes are not affected.",
			Next: "To make the younger machine a separate node, run there: systemctl stop trinas.socket " +
				"trinas.service, trinas wipe, systemctl start trinas, and trinas join. If the younger one " +
				"is the right one, stop the agent on the other machine, and run systemctl restart trinas " +
				"on the younger one.",
		},
		{
			Name: "twice-stopped", ID: "095bdad3c54246e7bc4c81c9caa72914", Level: slog.LevelError,
			Text: "This node has stopped: another machine runs as the same node",
			Meaning: "The machine at the address in the message has run longer. So this machine, or its data " +
				"directory, is a copy. It serves nothing, and has changed nothing in the cluster.",
			Next: "To make this machine a separate node, run: systemctl stop trinas.socket trinas.service, " +
				"trinas wipe, systemctl start trinas, and trinas join. If this is the right machine, stop " +
				"the agent on the other one, and run systemctl restart trinas here.",
		},
		{
			Name: "connection-refused", ID: "8231d9227a3b4bdc8a485fdb0444e6b1", Level: slog.LevelWarn,
			Text: "A connection from another machine was closed",
			Meaning: "It did not come from a node of this cluster, or uses another protocol version. If the " +
				"message says that someone has a copy of the cluster's keys, a machine has tried to " +
				"impersonate a node. It was refused.",
			Next: "If the address is one of your nodes, compare the versions. Otherwise find out what it " +
				"is. If a node was stolen or given away, run trinas keys renew.",
			Every: time.Minute,
		},
		{
			Name: "connections-crowded", ID: "d2efd2413843433f8941620d60610ee0", Level: slog.LevelWarn,
			Text:    "Too many connections at once on the port for nodes",
			Meaning: "New connections are closed until others have completed their handshake.",
			Next:    "Find out who connects. The port is only for the cluster's nodes.",
			Every:   time.Minute,
		},
		{
			Name: "accept-failed", ID: "293eeb2ddf684ef1b1d3fc172b19f73e", Level: slog.LevelError,
			Text:    "The port for nodes accepts no connections",
			Meaning: "Most likely the agent has run out of file descriptors. It keeps trying.",
			Next:    "Raise LimitNOFILE in the unit.",
			Every:   time.Minute,
		},
		{
			Name: "message-dropped", ID: "0b50313d70db4615b3acdde8bb72f458", Level: slog.LevelError,
			Text:    "A message to another node was dropped",
			Meaning: "The message is too large or invalid. Raft resends what is needed.",
			Next:    "Report it as a bug.",
			Every:   time.Minute,
		},
		{
			Name: "node-set-back", ID: "1a4ae54c5b9c45d0945b551e75efe308", Level: slog.LevelWarn,
			Text: "This node's data directory is older than the other nodes remember",
			Meaning: "It was restored from a backup or a snapshot, or its disk is new or has lost synced data. The node " +
				"has forgotten votes and acknowledged writes. So it neither votes nor acknowledges writes " +
				"until a majority of the others has brought it up to date, which happens automatically.",
			Next: "Keep the other nodes running. trinas status shows the progress, and the event " +
				"node-regained marks the end. If nobody has restored anything, check the disk.",
		},
		{
			Name: "node-regained", ID: "828775ba464e47e5b9448b1ca91dc5f2", Level: slog.LevelInfo,
			Ends:    "node-set-back",
			Text:    "This node has caught up after a restore",
			Meaning: "It votes and acknowledges writes again.",
		},
		{
			Name: "survived", ID: "54e6b7de6a9547e5ad00e04c6005e45d", Level: slog.LevelWarn,
			Shared: true,
			Text:   "A forced recovery has excluded permanently lost nodes",
			Meaning: "An admin has run trinas node survive. Writes that only the lost nodes had are gone, and " +
				"those nodes can never be members again. Volumes have fewer replicas until other nodes " +
				"join.",
			Next: "Join new nodes: trinas token. If a lost node returns, it reports that it was removed, " +
				"and keeps its data.",
		},
		{
			Name: "node-dismissed", ID: "c05f9c2a2b154262aef52c7453f30a01", Level: slog.LevelError,
			Text: "This node was removed from its cluster, and serves nothing any more",
			Meaning: "A member has told it so, after it was off or unreachable. It has stopped its replicas " +
				"before they could serve stale data. Its data is still on its disk.",
			Next: "If the cluster lacks something, trinas rescue reads this node's data. To bring the node " +
				"back, run: systemctl stop trinas.socket trinas.service, trinas wipe, systemctl start " +
				"trinas, and trinas join with a new token.",
		},
		{
			Name: "cluster-split", ID: "a97697a731114f5da9ac104eccb1494c", Level: slog.LevelError,
			Every: time.Hour,
			Text:  "There are two clusters of the same name, with different data",
			Meaning: "This is a split brain. trinas node survive has excluded nodes that were not lost: they " +
				"have continued to serve and to acknowledge writes. Both sides keep running, and neither " +
				"gets the other's writes.",
			Next: "Choose the side to keep, and stop the guests of the other side. On that side's nodes, " +
				"copy out what you need. Then run: systemctl stop trinas.socket trinas.service, trinas " +
				"wipe, systemctl start trinas, and trinas join with a token from the side that stays.",
		},
		{
			Name: "node-joined", ID: "93c531d505ad45549c3615cf7af36aab", Level: slog.LevelInfo,
			Shared: true,
			Text:   "A node has joined the cluster",
			Meaning: "It was admitted with a token and becomes a full member once it has the cluster's " +
				"state.",
		},
		{
			Name: "certificate-renewed", ID: "21db434b2feb4f8c8f9aeac355ede7af", Level: slog.LevelInfo,
			Text: "A node has a new certificate",
			Meaning: "The previous one had reached half of its lifetime, or the cluster has new keys. " +
				"Connections are not interrupted. A browser with the node's web page asks again whether " +
				"to trust it.",
		},
		{
			Name: "keys-renewed", ID: "94f9c2a70eb94fcbb400b501f3c0872a", Level: slog.LevelInfo,
			Text: "The cluster has new keys",
			Meaning: "An admin has run trinas keys renew or trinas node remove, or the keys had reached half " +
				"of their lifetime. The old keys, as on a stolen node, are revoked. So are unused tokens.",
		},
		{
			Name: "keys-not-kept", ID: "dd0cacbab966458a84c0e64608967e46", Level: slog.LevelWarn,
			Text: "A node cannot renew its certificate, or store the other nodes' keys",
			Meaning: "The agent retries every minute. The node keeps working with its present certificate, " +
				"which the other nodes still accept.",
			Next:  "Fix the cause in the message. It is usually the disk of the data directory.",
			Every: time.Hour,
		},
		{
			Name: "clock-jumped", ID: "e81b5d27c6f04a93b0d47a6c2f915e3d", Level: slog.LevelWarn,
			Text: "The clock of this node has jumped",
			Meaning: "It was set, by more than a minute. Files and restore points may have wrong times. Nothing expires " +
				"early, because the trash and restore points age by the time that has really passed.",
			Next: "Check the time and its synchronization (timedatectl).",
		},
		{
			Name: "clock-wrong", ID: "c95e68a34ba44e2282ba1bf664a73539", Level: slog.LevelWarn,
			Shared: true,
			Text:   "The clock of a node is wrong",
			Meaning: "It differs from most nodes' clocks by more than 5 seconds. In a cluster of two, each " +
				"node names the other. This affects only the timestamps of files while the node is a " +
				"primary, and how long tokens are valid.",
			Next: "On that node, check timedatectl and chronyc tracking. If nothing synchronizes the clock, " +
				"install chrony.",
		},
		{
			Name: "clock-right", ID: "5081b85f5ee549b98a1936e5c57b426e", Level: slog.LevelInfo,
			Shared:  true,
			Ends:    "clock-wrong",
			Text:    "The clock of a node is right again",
			Meaning: "It agrees with the other nodes.",
		},
		{
			Name: "node-late", ID: "201a399548cd43ba82054868d8a60576", Level: slog.LevelWarn,
			Shared:  true,
			Text:    "A node has not completed its join",
			Meaning: "The cluster no longer waits for it.",
			Next:    "Join it again with a new token.",
		},
		{
			Name: "node-removed", ID: "ca34ecdeaf1f4ba686d3be833b2ad7f1", Level: slog.LevelInfo,
			Shared:  true,
			Text:    "A node was removed from the cluster",
			Meaning: "It has no replica and no vote any more.",
		},
		{
			Name: "pve-joined", ID: "266df7ff9cfc4ed4b191d379a51447f4", Level: slog.LevelInfo,
			Text:    "This node has joined automatically",
			Meaning: "It found an invitation in the cluster file system of Proxmox VE.",
		},
		{
			Name: "pve-join-failed", ID: "7f543b7e48bd4b50bc9dc34a34527dd9", Level: slog.LevelWarn,
			Text: "This node cannot join automatically",
			Meaning: "Proxmox VE's cluster file system has an invitation for it, but the join has failed for " +
				"the reason given. The agent keeps trying.",
			Next: "Fix the cause in the message. Or join by hand: trinas token on a member, then trinas " +
				"join here.",
		},
		{
			Name: "pve-invite-failed", ID: "77f4cdef6f1e496faec720374bbec8c2", Level: slog.LevelWarn,
			Text:    "Proxmox VE nodes cannot join automatically",
			Meaning: "Invitations cannot be stored in its cluster file system. Members are not affected.",
			Next:    "Check that /etc/pve is mounted and has quorum. trinas token and trinas join still work.",
		},
		{
			Name: "pve-hangs", ID: "20e6dd53294b4055b96ea8838c787798", Level: slog.LevelWarn,
			Text:    "The agent did not wait for Proxmox VE's cluster file system",
			Meaning: "The agent was asked to stop during a join, or while that file system did not answer.",
		},
		{
			Name: "join-failed", ID: "5bce7be8d05c47f9a8328c726281c47b", Level: slog.LevelWarn,
			Text:    "A node was not admitted",
			Meaning: "The message says why. Nothing was changed.",
			Next:    "Get a new command with trinas token, and run it on that node.",
			Every:   time.Minute,
		},
		{
			Name: "membership-refused", ID: "e75a46d0464d428aae74d8633d2cfd53", Level: slog.LevelWarn,
			Text:    "The cluster's membership cannot be changed now",
			Meaning: "The agent retries four times a second.",
			Next:    "If it persists, run trinas health.",
			Every:   time.Minute,
		},
	}
}
