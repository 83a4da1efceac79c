package journal

import (
	"log/slog"
	"time"
)

// networkEvents say whether guests are served, and what the network has to do with it.
func networkEvents() []Event {
	return []Event{
		{
			Name: "guests-wait", ID: "6c6b6b18ffad4c6f8ead679a56305191", Level: slog.LevelError,
			Text: "Requests are not served",
			Meaning: "A request of this node for the volume has had no answer for 5 seconds, or a write was refused for lack of space. " +
				"The line has the most likely reason.",
			Next: "Follow the next step in the line. trinas health has the present state.",
		},
		{
			Name: "guests-continue", ID: "16f59cd5c0ed4166b0eceb6f9e3f32db", Level: slog.LevelInfo,
			Ends: "guests-wait",
			Text: "Requests are served again",
			Meaning: "No request of this node for the volume waits or is refused any more, and the node reaches the volume. " +
				"Guests that QEMU has paused for lack of space have to be resumed.",
		},
		{
			Name: "link-faulty", ID: "921738c1f6924f0ebc59eeb93c89f626", Level: slog.LevelWarn,
			Every: time.Minute,
			Text:  "The link to a node is faulty",
			Meaning: "Heartbeats pass, but the link loses large packets, loses many, or is very slow. Traffic moves to a fallback link " +
				"if there is one, and primaries move to nodes with better links.",
			Next: "trinas health names the links. Check their cables, switch ports, MTU and firewall rules.",
		},
		{
			Name: "link-fallback", ID: "18150de2d7824a2b83dac30135289658", Level: slog.LevelWarn,
			Text: "Traffic has moved to a fallback link",
			Meaning: "The preferred link to the node is faulty. Resyncs are limited to resync.fallback_rate. Traffic moves back when the " +
				"preferred link has been good for 10 seconds.",
			Next: "trinas health names the links. Check their cables, switch ports, MTU and firewall rules.",
		},
		{
			Name: "link-restored", ID: "cbda5211a11f40b3b76122d801231c94", Level: slog.LevelInfo,
			Ends:    "link-fallback",
			Text:    "Traffic has moved back to the preferred link",
			Meaning: "That link to the node has been good for 10 seconds.",
		},
		{
			Name: "primary-leaves", ID: "e99b00209eba4e318e2c9063b0804c36", Level: slog.LevelWarn,
			Text:    "A primary hands over to a node with better links",
			Meaning: "This node has faulty or fallback links to nodes that the other one reaches well. Guests pause for milliseconds.",
			Next:    "trinas health names the links. Check their cables, switch ports, MTU and firewall rules.",
		},
		{
			Name: "primary-steps-down", ID: "47ca2fd4e8164e4189b747847bf6e07b", Level: slog.LevelWarn,
			Text: "A primary steps down because of the network",
			Meaning: "It cannot reach a majority with data although heartbeats pass, or the link between two nodes with a witness is cut " +
				"and the other node is to serve. Guests wait for an election.",
			Next: "trinas health names the links. Check their cables, switch ports, MTU and firewall rules.",
		},
		{
			Name: "stop-blocks-volume", ID: "19f1aa78131649b29dc6393ca1f90c97", Level: slog.LevelWarn,
			Text: "This stop blocks a volume",
			Meaning: "The agent is stopping, and the other nodes have no up-to-date majority of the volume. Its guests wait until this node " +
				"is back or another one has caught up.",
			Next: "Start this node again. Before the next stop, run trinas node ok-to-stop --wait.",
		},
	}
}
