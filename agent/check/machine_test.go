package check

import (
	"context"
	"errors"
	"testing"
)

func TestMachine(t *testing.T) {
	for _, c := range []struct {
		out  string
		err  error
		want string
	}{
		{"none\n", errors.New("exit status 1"), "ok|not a virtual machine"},
		{"kvm\n", nil, "warning|(kvm): after a pause|confirm_reads = true"},
		{"", errors.New("not found"), "ok|virtual machine: not found"},
	} {
		h := Host{Run: func(context.Context, string, ...string) ([]byte, error) { return []byte(c.out), c.err }}
		expect(t, checkMachine(t.Context(), subject(), h), c.want)
	}
	confirming := subject()
	confirming.Config.Raft.ConfirmReads = true
	kvm := Host{Run: func(context.Context, string, ...string) ([]byte, error) { return []byte("kvm\n"), nil }}
	expect(t, checkMachine(t.Context(), confirming, kvm), "ok|(kvm); raft.confirm_reads")
}
