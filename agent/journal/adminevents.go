package journal

import "log/slog"

// adminEvents record an admin's changes of volumes and access rules. Only the node that took the
// request logs one, after the cluster has committed the change. A replay of the log repeats none.
func adminEvents() []Event {
	return []Event{
		{
			Name: "volume-created", ID: "6f322cbc692843d99a88dd2edecde7ef", Level: slog.LevelInfo,
			Text: "A volume was created",
			Meaning: "trinas volume create, or the Proxmox plugin, has created it through this node. The line " +
				"names the nodes of its replicas.",
		},
		{
			Name: "volume-deleted", ID: "dbb8165130d54e99a4098ad47cba1698", Level: slog.LevelInfo,
			Text: "A volume was deleted",
			Meaning: "An admin has run trinas volume delete on this node. Every node deletes its replica; one " +
				"that is down does so when it returns.",
		},
		{
			Name: "access-rule-set", ID: "48e128a16459408d8aea279412dbc1b7", Level: slog.LevelInfo,
			Text: "Other hosts were allowed to mount a volume",
			Meaning: "An admin has run trinas volume allow on this node. The rule replaces any earlier one for " +
				"the same client.",
		},
		{
			Name: "access-rule-removed", ID: "915a4d6463f141a9aff1e9855789c295", Level: slog.LevelInfo,
			Text: "An access rule of a volume was removed",
			Meaning: "An admin has run trinas volume deny on this node. The client's hosts are refused, unless " +
				"a rule for a larger network matches them.",
		},
	}
}
