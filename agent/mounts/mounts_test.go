package mounts

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Goal: names come out as they are, whatever white space the kernel has escaped or left, and only volumes of this node's agent count as its own.
func TestRead(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "proc/self"), 0o700); err != nil {
		t.Fatal(err)
	}
	table := `127.0.0.1:/vms /mnt/my\040vms nfs rw,vers=3,addr=127.0.0.1 0 0
127.0.0.1:/vms /mnt/a\011b\012c\134040#` + "\u00a0\r" + ` nfs rw 0 0
\043src /mnt/x ext4 rw 0 0
127.0.0.1:/data /mnt/ganesha nfs rw,vers=3,port=2050,addr=127.0.0.1 0 0
127.0.0.2:/data /mnt/other nfs4 rw,vers=4.2,addr=127.0.0.2 0 0
192.0.2.9:/nas /mnt/nas nfs rw 0 0
localhost:/vms /mnt/local nfs rw,port=2049 0 0
`
	if err := os.WriteFile(filepath.Join(root, "proc/self/mounts"), []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}
	all, err := Read(root)
	if err != nil {
		t.Fatal(err)
	}
	var dirs, own []string
	for _, m := range all {
		dirs = append(dirs, m.Dir)
		if m.Own([]string{"127.0.0.1:2049", "192.0.2.1:2049"}) {
			own = append(own, m.Dir)
		}
	}
	if want := []string{"/mnt/my vms", "/mnt/a\tb\nc\\040#\u00a0\r", "/mnt/x", "/mnt/ganesha", "/mnt/other", "/mnt/nas", "/mnt/local"}; !slices.Equal(dirs, want) || all[2].Source != "#src" {
		t.Errorf("%q, want %q", dirs, want)
	}
	if want := []string{dirs[0], dirs[1], dirs[6]}; !slices.Equal(own, want) {
		t.Errorf("own: %q, want %q", own, want)
	}
}

// Goal: a file belongs to the mount that shows it, also where a directory of a volume is mounted.
func TestInVolume(t *testing.T) {
	all := []Mount{
		{Source: "/dev/sda1", Dir: "/", Type: "ext4"},
		{Source: "127.0.0.1:/vms", Dir: "/mnt/vms", Type: "nfs"},
		{Source: "127.0.0.1:/vms/images/", Dir: "/mnt/images", Type: "nfs"},
		{Source: "/dev/sdb1", Dir: "/mnt/vms/local", Type: "ext4"},
		{Source: "192.0.2.9:/nas", Dir: "/mnt/nas", Type: "nfs"},
	}
	for file, want := range map[string]string{
		"/mnt/vms/images/1/a.raw": "vms images/1/a.raw", "/mnt/images/1/a.raw": "vms images/1/a.raw",
		"/mnt/vms2/a.raw": "", "/mnt/vms/local/a.raw": "", "/mnt/nas/a.raw": "",
	} {
		if volume, path, ok := InVolume(all, []string{"127.0.0.1:2049"}, file); ok != (want != "") || ok && volume+" "+path != want {
			t.Errorf("%s: %q, %q, %t; want %q", file, volume, path, ok, want)
		}
	}
}
