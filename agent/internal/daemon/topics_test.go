package daemon

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/ask/asktest"
	"trinas/replica"
)

// Goal: the names and the JSON stay the same, because agents of other releases use them during an upgrade.
func TestTopics_WireFormat(t *testing.T) {
	asktest.Check(t, "events", eventsTopic)
	asktest.Check(t, "rebuild", rebuildTopic)
}

// Goal: an agent knows all topics from its start, and each has an example. Until a feature runs, its
// topics give a reason that callers do not mistake for an agent that is too old.
func TestTopics_BeforeStart(t *testing.T) {
	d := newDaemon(testOptions(agenttest.Config(t)))
	const alertsStarting = "the agent is starting: try again in a few seconds"
	noNode := replica.ErrNoIdentity.Error()
	want := map[string]string{
		"active-images": noNode, "image-users": noNode, "measure-links": noNode, "mirror": noNode, "rebuild": noNode, "shutdown": noNode, "space": noNode,
		"running-guests": noNode,
		"alert-check":    alertsStarting, "alert-exchange": alertsStarting, "alert-test": alertsStarting,
		"drill": "the agent is starting or stopping", "events": "null", "top": "{}", "report": "its files",
	}
	got := map[string]string{}
	for _, e := range asktest.Exchanges() {
		reply, err := d.answer(t.Context(), "n2", e.Topic, []byte(e.Request))
		if got[e.Topic] = string(reply); err != nil {
			got[e.Topic] = err.Error()
		} else if strings.Contains(string(reply), `{"name":"goroutines.txt","text":`) {
			got[e.Topic] = "its files"
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("replies:\n got %q\nwant %q", got, want)
	}
	for topic := range d.handlers {
		if _, pinned := got[topic]; !pinned {
			t.Errorf("topic %q has no example in agent/internal/ask/asktest/exchanges.txt", topic)
		}
	}
}

// Goal: the error for an unknown topic keeps its wording, by which other agents recognize it.
func TestTopics_Unknown(t *testing.T) {
	_, err := newDaemon(testOptions(agenttest.Config(t))).answer(t.Context(), "n2", "newer", nil)
	const want = `the agent does not know what "newer" is: install the same version of trinas on all nodes`
	if !errors.Is(err, control.ErrUnknownTopic) || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}
