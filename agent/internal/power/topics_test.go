package power

import (
	"testing"

	"trinas/agent/internal/ask/asktest"
)

// Goal: the name and the JSON stay the same, because the installed program may be newer than the running agent.
func TestTopics_WireFormat(t *testing.T) {
	asktest.Check(t, "shutdown", shutdownTopic)
}
