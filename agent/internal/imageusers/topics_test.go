package imageusers

import (
	"testing"

	"trinas/agent/internal/ask/asktest"
)

// Goal: the names and the JSON stay the same, because agents of other releases use them during an upgrade.
func TestTopics_WireFormat(t *testing.T) {
	asktest.Check(t, "image-users", usersTopic)
	asktest.Check(t, "active-images", activeTopic)
	asktest.Check(t, "running-guests", runningTopic)
}
