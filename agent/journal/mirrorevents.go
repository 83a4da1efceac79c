package journal

import (
	"log/slog"
	"time"
)

// mirrorEvents are those of mirrors and offers.
func mirrorEvents() []Event {
	return []Event{
		{
			Name: "mirror-changed", ID: "93552ca022f24601b26c5172ed8809a0", Level: slog.LevelInfo,
			Text:    "A mirror or an offer was changed",
			Meaning: "An admin has run a trinas mirror command, or another site has used the token of an offer.",
		},
		{
			Name: "mirror-unreachable", ID: "a81a880e53f34ccf8253714b1786edc4", Level: slog.LevelWarn,
			Text: "A mirror cannot reach its source",
			Meaning: "No node of the source has answered for a minute. The copies stay, and grow older. The " +
				"mirror tries again every 5 s.",
			Next: "Check the link and the source. If that site is lost, see trinas mirror takeover.",
		},
		{
			Name: "mirror-reachable", ID: "d21ff8beed354567aa9218302ffea522", Level: slog.LevelInfo,
			Text:    "A mirror reaches its source again",
			Meaning: "Its transfers continue where they stopped.",
		},
		{
			Name: "mirror-listen-failed", ID: "83ab033a0b0c404c9f1a38c99e18250b", Level: slog.LevelWarn,
			Text: "This node cannot listen for mirrors",
			Meaning: "The cluster has an offer, and the address of mirror.listen is not available. The other site " +
				"can still pull through the other nodes.",
			Next: "Free the port, or set mirror.listen to another one and restart the agent.",
		},
		{
			Name: "copy-failed", ID: "5eb6c558495840bda4e400a1f48c3e79", Level: slog.LevelWarn,
			Text:    "A guest could not be copied",
			Meaning: "The mirror tries again every 5 s. The earlier copies of the guest are not affected.",
			Next:    "Fix the cause that the event names. trinas mirror status shows the age of each guest's copy.",
			Every:   time.Hour,
		},
		{
			Name: "copy-differs", ID: "694bf9c89b304e37b1ec64b179b9256e", Level: slog.LevelError,
			Text: "A copy differs from its source",
			Meaning: "trinas mirror verify has found different checksums. The next copy is compared with the source, " +
				"and so corrected. Older copies may have the same damage.",
			Next: "Run trinas verify at both sites, and check their memory and disks.",
		},
		{
			Name: "guest-taken-over", ID: "61306efc1d1a49f8af3ef216e77be7b9", Level: slog.LevelWarn,
			Text: "Another site takes over a guest",
			Meaning: "This cluster no longer activates the disks of the guest, so it cannot start here. A guest that " +
				"is running continues.",
			Next: "Stop the guest here. Bring it back with trinas mirror takeover, or run trinas mirror undo-takeover.",
		},
	}
}
