package verify

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"trinas/replica/transport"
)

// Goal: trinas verify --status and the journal name the node that a verification waits for, and never its number.
func TestExplainFailure(t *testing.T) {
	for err, want := range map[error]string{
		fmt.Errorf("call node 2: %w", transport.ErrBroken):       "node pve2 is unreachable",
		fmt.Errorf("call node 2: %w", transport.ErrNotConnected): "node pve2 is unreachable",
		fmt.Errorf("call node 2: %w", context.DeadlineExceeded):  "node pve2 does not answer",
		context.Canceled: "node pve2 does not answer",
		&transport.RemoteError{Node: 2, Text: "volume is closed"}: "node pve2 reports: volume is closed",
		errors.New("its replica is catching up"):                  "node pve2: its replica is catching up",
	} {
		if got := explainFailure("pve2", err); got != want {
			t.Errorf("%q is explained as %q, want %q", err, got, want)
		}
	}
}
