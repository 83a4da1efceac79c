package setup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/replica"
)

// Goal: trinas prepare mounts a disk where the node needs it, and names the step that fits the node's state.
func TestPrepare_Use(t *testing.T) {
	for _, c := range []struct {
		what, identityIn, pool, dir, wantDir string
		want                                 Use
	}{
		{what: "new node", dir: "TOP/unmounted", want: Use{Choose: true, Next: NextInit}},
		{what: "its log device", dir: "TOP/unmounted/log", want: Use{Next: NextInit}},
		{what: "reinstalled", identityIn: "disk", dir: "TOP/disk", want: Use{Next: "trinas node resume"}},
		{what: "leaves the root", identityIn: "default", dir: "TOP/unmounted", want: Use{Next: "trinas node move-data TOP/unmounted"}},
		{what: "lost log", identityIn: "default", dir: "TOP/default/log", want: Use{Next: "trinas node rebuild"}},
		{what: "new pool", identityIn: "default", pool: "x", wantDir: "/srv/trinas-x", want: Use{AddPool: true}},
	} {
		h, top := testHost(t)
		if h.Config.StateDir = ""; c.identityIn != "" {
			if err := os.WriteFile(filepath.Join(top, c.identityIn, replica.IdentityFile), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.dir, c.want.Next = strings.ReplaceAll(c.dir, "TOP", top), strings.ReplaceAll(c.want.Next, "TOP", top)
		if err := os.Mkdir(top+"/unmounted/log", 0o700); err != nil {
			t.Fatal(err)
		}
		r, err := h.PrepareRequest(c.pool, c.dir)
		if got := h.UseOf(r, c.pool); err != nil || r.Dir != c.dir+c.wantDir || got != c.want {
			t.Errorf("%s: %s, %+v, %v", c.what, r.Dir, got, err)
		}
	}
}

// Goal: a node joins no cluster between the first step of trinas prepare and its success.
func TestPrepare_HoldsTheJoin(t *testing.T) {
	h, top := testHost(t)
	h.Config.StateDir = ""
	if err := os.Mkdir(top+"/run", 0o700); err != nil {
		t.Fatal(err)
	}
	isHeld := func() bool { return strings.Contains(outcome(t, h, Request{}), "has not finished") }
	for _, result := range []error{errors.New("interrupted"), nil} {
		var during bool
		err := h.WhilePreparing(func() error { during = isHeld(); return result })
		if err != result || !during || isHeld() != (result != nil) {
			t.Errorf("%v: held during it: %t, and after it: %t", err, during, isHeld())
		}
	}
}
