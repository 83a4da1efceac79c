package mirror

import (
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/agent/internal/ask/asktest"
)

// Goal: the names and the JSON stay the same, because agents of other releases use them during an upgrade.
func TestTopics_WireFormat(t *testing.T) {
	asktest.Check(t, "mirror status", ask.Topic[primaryRequest, control.Mirror](topic))
	asktest.Check(t, "mirror verify", ask.Topic[primaryRequest, control.MirrorJobState](topic))
	asktest.Check(t, "mirror remove", ask.Topic[primaryRequest, control.Deleted](topic))
}
