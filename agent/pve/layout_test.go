package pve

import "testing"

// Goal: both IDs of a disk lead to its file in either mode, and each mode lists one of them.
func TestLayout_BothNames(t *testing.T) {
	for _, c := range []struct{ byDirectory, byBlock, file, base string }{
		{"100/vm-100-disk-0.raw", "vm-100-disk-0", "images/100/vm-100-disk-0.raw", ""},
		{"100/base-100-disk-0.raw", "base-100-disk-0", "images/100/base-100-disk-0.raw", ""},
		{"100/vm-100-state-v1.2.raw", "vm-100-state-v1.2", "images/100/vm-100-state-v1.2.raw", ""},
		{"100/base-100-a.raw/101/vm-101-a.raw", "base-100-a/vm-101-a", "images/101/vm-101-a.raw", "images/100/base-100-a.raw"},
		{"100/base-100-a.raw/101/vm-101-a.qcow2", "", "images/101/vm-101-a.qcow2", "images/100/base-100-a.raw"},
		{"100/vm-100-disk-0.qcow2", "", "images/100/vm-100-disk-0.qcow2", ""},
		{"100/vm-101-disk-0.raw", "", "images/100/vm-101-disk-0.raw", ""},
		{"100/data.raw", "", "images/100/data.raw", ""},
		{"iso/vm-100-a.raw", "", "template/iso/vm-100-a.raw", ""},
	} {
		if c.byBlock == "" {
			c.byBlock = c.byDirectory
		}
		config := func(name string) string {
			return "#vms:vm-1-a\nscsi0: vms:" + name + ",size=1G\nscsi1: lvms:vm-1-a\n\n[old]\nsata0: file=vms:" + name + "\nvmstate: vms:" + name + "\n"
		}
		for mode, listed := range map[string]string{"": c.byDirectory, "file": c.byDirectory, "block": c.byBlock} {
			l := Layout{Storage: "vms", Mode: mode}
			for _, name := range []string{c.byDirectory, c.byBlock} {
				if file, known := l.Path(name); !known || file != c.file || l.BasePath(name) != c.base {
					t.Errorf("mode %q: %s is %q on %q", mode, name, file, l.BasePath(name))
				}
				if got := string(l.WithListedIDs([]byte(config(name)))); got != config(listed) {
					t.Errorf("mode %q lists %s as in:\n%s", mode, name, got)
				}
			}
		}
	}
}
