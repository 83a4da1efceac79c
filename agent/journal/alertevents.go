package journal

import (
	"log/slog"
	"time"
)

// alertEvents describe the messages about the cluster's health, and its muted problems.
func alertEvents() []Event {
	return []Event{
		{
			Name: "mute-changed", ID: "4d0c6f3b8a7e4b1c9e52a1f07c3d9b68", Level: slog.LevelInfo,
			Text: "A health problem was muted, or is no longer muted",
			Meaning: "An admin has run trinas health mute or unmute on this node. Or a muted problem has ended or " +
				"got worse, or the time of its mute has passed.",
		},
		{
			Name: "alert-sent", ID: "15bb184bc4194fdda392031a1e10cf38", Level: slog.LevelInfo,
			Text: "An alert was sent",
			Meaning: "The health verdict has changed, or there is a new problem. This node has passed a message to the local mail server, " +
				"or has run alert.command successfully.",
		},
		{
			Name: "alert-failed", ID: "da40aa521d2644ab8917b84270a0cc0c", Level: slog.LevelWarn,
			Every: 10 * time.Minute,
			Text:  "An alert could not be sent",
			Meaning: "A message is due, and sendmail or alert.command is missing, has failed or hangs. " +
				"The next node tries now. This node tries again after 30 seconds, and then less often, down to every 10 minutes.",
			Next: "Fix the cause in the line, and run trinas alert test. To turn alerts off, set alert.mail to \"\".",
		},
	}
}
