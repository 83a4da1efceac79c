package clustercmd

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: trinas keys says of each node how it stands, and who gets a certificate later; status names the clock that is wrong, and by how much.
func TestKeysText(t *testing.T) {
	ends := time.Date(2036, 12, 1, 0, 0, 0, 0, time.UTC)
	keys := replica.Keys{Authority: "ab12", Ends: ends.AddDate(20, 0, 0), Nodes: []replica.NodeKeys{
		{Node: "pve1", Answers: true, Renewed: true, CertificateEnds: ends},
		{Node: "pve2", Answers: true, CertificateEnds: ends.AddDate(-5, 0, 0)},
		{Node: "pve3", Answers: true},
		{Node: "pve4"},
	}}
	want := `NODE  CERTIFICATE                              GOOD UNTIL
pve1  by the present keys                      2036-12-01
pve2  signed by the previous keys; renewed within seconds   2031-12-01
pve3  not known: an older version              -
pve4  not known: no answer                     -

The cluster's keys are valid until 2056-12-01 (SHA-256 ab12).
`
	if got := KeysTable(keys); strings.Join(strings.Fields(got), " ") != strings.Join(strings.Fields(want), " ") {
		t.Errorf("%s\nwant\n%s", got, want)
	}
	if got := awayText(keys); !strings.Contains(got, "pve4") || strings.Contains(got, "pve3") {
		t.Errorf("away: %q", got)
	}
}

// Goal: a removal whose key renewal fails is reported as done, but does not exit with 0.
func TestNodeRemove_KeysNotRenewed(t *testing.T) {
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/keys/renew" {
			http.Error(w, `{"error":"node n2 does not answer"}`, http.StatusConflict)
			return
		}
		_ = json.NewEncoder(w).Encode(control.Status{Status: &replica.Status{}})
	})
	out, err := clitest.Run(t, "node", "remove", "n4", "--socket", socket)
	if !errors.Is(err, removedWithValidKeys) || out != "Node n4 is not in the cluster any more.\n" {
		t.Errorf("%q, %v", out, err)
	}
}
