package takeover

import (
	"context"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// dishonestAgent answers a restore with another configuration than it has planned.
type dishonestAgent struct {
	Client
	answer pve.GuestConfig
}

func (a dishonestAgent) Restore(context.Context, control.RestoreRequest) (control.Restored, error) {
	return control.Restored{Config: &a.answer}, nil
}

func TestRestoreGuest_Confirmation(t *testing.T) {
	const hook = "hookscript: local:snippets/it's"
	vm := func(vmid int, text string) pve.GuestConfig {
		return pve.GuestConfig{VMID: vmid, Kind: "vm", Node: "n1", Text: []byte(text + "\n")}
	}
	for _, c := range []struct {
		name         string
		plan, answer pve.GuestConfig
		allowed      []string
		want, err    string
	}{
		{"harmless", vm(100, "cores: 2"), vm(100, "cores: 2"), nil, "cores: 2\n", ""},
		{"unconfirmed", vm(100, hook), vm(100, hook), nil, "cores: 1\n", `--allow 'hookscript: local:snippets/it'\''s'`},
		{"confirmed", vm(100, hook), vm(100, hook), []string{hook}, hook + "\n", ""},
		{"changed after the plan", vm(100, hook), vm(100, "args: -x"), []string{hook}, "cores: 1\nlock: rollback\n", "--allow 'args: -x'"},
		{"another guest", vm(101, "cores: 2"), vm(101, "cores: 2"), nil, "cores: 1\n", "for guest"},
	} {
		dir := pve.Dir(t.TempDir())
		if err := dir.WriteGuest(vm(100, "cores: 1")); err != nil {
			t.Fatal(err)
		}
		_, err := RestoreGuest(t.Context(), dishonestAgent{answer: c.answer}, dir, control.RestoreRequest{Guest: "100"}, control.Restored{Config: &c.plan}, c.allowed)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: the error is %v, want %q", c.name, err, c.err)
		}
		if all, err := dir.GuestConfigs(0); err != nil || len(all) != 1 || string(all[100].Text) != c.want {
			t.Errorf("%s: guest 100 of %d has %q, want %q: %v", c.name, len(all), all[100].Text, c.want, err)
		}
	}
}
