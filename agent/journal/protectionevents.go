package journal

import (
	"log/slog"
	"time"
)

// protectionEvents are those of the trash and restore points.
func protectionEvents() []Event {
	return []Event{
		{
			Name: "protection-changed", ID: "bbe0e637d12041a8bc977db819a0f6f4", Level: slog.LevelInfo,
			Text: "A volume's trash or restore points were configured",
			Meaning: "An admin has run trinas volume set --trash or trinas protect on this node, or has " +
				"created a volume.",
		},
		{
			Name: "trash-off", ID: "3910a4e69a5c48919e68bf49265623e8", Level: slog.LevelWarn,
			Text: "A new volume has no trash",
			Meaning: "The cluster's first trash needs every node to be running and upgraded. Disks that are " +
				"removed from this volume cannot be restored.",
			Next: "When all nodes are, run trinas volume set VOLUME --trash 3d.",
		},
		{
			Name: "trash-expired", ID: "4eb16c3f4a4a479b946a768e8e297fde", Level: slog.LevelInfo,
			Text:    "A disk has expired from the trash",
			Meaning: "It can no longer be restored, except from a restore point. Its space is being reclaimed.",
		},
		{
			Name: "trash-emptied", ID: "7a99275299d74b4aa790eab6abbfff56", Level: slog.LevelInfo,
			Text:    "A volume's trash was emptied",
			Meaning: "An admin has run trinas trash empty on this node.",
		},
		{
			Name: "space-released", ID: "f9816420a1b44582930993e80e44fff6", Level: slog.LevelWarn,
			Text: "Trash or restore points were deleted for lack of space",
			Meaning: "Guests had run out of space, or were about to. The oldest trash is deleted first, then the " +
				"oldest restore points, and then the points that a mirror holds. Those that would free " +
				"nothing are kept.",
			Next: "See what uses the space with trinas df. trinas protect VOLUME --when-full pause keeps " +
				"restore points, and lets VMs pause and containers wait instead.",
		},
		{
			Name: "points-expired", ID: "9a37c1e05d2b4f68a41e6b90d8c57f12", Level: slog.LevelInfo,
			Text: "The last restore points or copies of a guest have expired",
			Meaning: "The guest was destroyed longer ago than its rules reach back. It can no longer be " +
				"restored from this volume.",
		},
		{
			Name: "point-failed", ID: "2ed49846381a4755aec8991444e8c5e7", Level: slog.LevelWarn,
			Text: "A restore point could not be taken",
			Meaning: "The volume's primary tries again every minute. The guest's earlier points are not " +
				"affected.",
			Next:  "Fix the cause that the event names. trinas points shows each guest's newest point.",
			Every: time.Hour,
		},
		{
			Name: "guest-restored", ID: "1879db26d41948759ca66e89716ca000", Level: slog.LevelInfo,
			Text: "A guest was restored",
			Meaning: "An admin has run trinas restore on this node. If that replaced anything, an undo point " +
				"keeps it for three days.",
		},
		{
			Name: "guest-tested", ID: "6b0f5a1c8e2d4f7b9a3c5e7d1f204b68", Level: slog.LevelInfo,
			Text: "A guest's restore was tested",
			Meaning: "trinas points test has started a copy of the guest. The result is passed if its guest agent " +
				"has answered or its container runs, and started for a VM without a guest agent.",
		},
		{
			Name: "guest-untested", ID: "3f8c1b7e5a9d4c20b6e47d02a91c58f3", Level: slog.LevelWarn,
			Text: "A guest's restore could not be tested",
			Meaning: "Something other than the restore point kept trinas points test from a result, such as a lack of " +
				"memory or a missing bridge. It is unknown whether a restore would work.",
			Next: "Remove the cause or choose another node, and repeat trinas points test.",
		},
		{
			Name: "test-failed", ID: "c41e7d9a52b04e36a8f1093d6b7e25fc", Level: slog.LevelWarn,
			Text: "A guest has failed its restore test",
			Meaning: "A copy of the guest's newest restore point did not start, or its guest agent did not answer " +
				"in time. A real restore would probably fail too.",
			Next: "Restore a copy with trinas restore --as, start it, and look at its console.",
		},
	}
}
