package guestformat

import "testing"

func TestWithoutSecret(t *testing.T) {
	for source, want := range map[string]string{
		"iscsi://user%p@ss/word@192.0.2.1/iqn.x/0": "iscsi://192.0.2.1/iqn.x/0",
		"vms:100/vm-100-disk-0.raw":                "vms:100/vm-100-disk-0.raw",
	} {
		if got := WithoutSecret(source); got != want {
			t.Errorf("%q is shown as %q", source, got)
		}
	}
}
