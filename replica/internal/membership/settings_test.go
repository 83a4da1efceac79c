package membership

import (
	"context"
	"testing"

	"trinas/replica/transport"
)

// Goal: a member that predates the request has no settings, and no other refusal counts as that.
func TestAskSettings_OlderMember(t *testing.T) {
	for refusal, older := range map[string]bool{
		"this node runs trinas 0.2.0, node n1 runs 0.1.0, and they cannot join with each other: upgrade node n1": true,
		"other nodes are joining right now: try again in a few seconds":                                          false,
	} {
		opt := Setup{RequestJoin: func(context.Context, string, string, []byte) ([]byte, error) {
			return nil, &transport.RemoteError{Text: refusal}
		}}
		if s, err := AskSettings(t.Context(), opt, "n2", "127.0.0.1:1", "trinas1.00.00"); (err == nil) != older || s != (JoinSettings{}) {
			t.Errorf("%s: %+v, %v", refusal, s, err)
		}
	}
}
