package setup

import (
	"os"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/replica"
)

// Goal: a pool gets only a directory on a file system of its own. Above all, a mount point without its
// disk is refused before root's helper is asked for it.
func TestPreparePool(t *testing.T) {
	const ownDefault = "/dev/sdc TOP/default ext4 rw 0 0"
	for _, tt := range []struct {
		what, dir, mount string
		onRoot           bool
		other            replica.PoolStatus
		want             string // in the error; "": accepted
	}{
		{what: "a new directory", dir: "TOP/disk/new"},
		{what: "a disk that has a pool", dir: "TOP/disk/moved"},
		{what: "an empty mount point", dir: "TOP/unmounted", mount: ownDefault, want: "on the root file system"},
		{what: "the root on purpose", dir: "TOP/unmounted", mount: ownDefault, onRoot: true},
		{what: "the root with the data", dir: "TOP/unmounted", onRoot: true, want: "same file system as the data directory"},
		{what: "a subvolume of the data disk", dir: "TOP/disk/new", mount: "/dev/sdb TOP/default xfs rw 0 0", want: "same file system as the data directory"},
		{what: "the log device", dir: "TOP/disk/new", mount: "/dev/sdb TOP/default/log xfs rw 0 0", want: "same file system as the log"},
		{what: "below the data directory", dir: "TOP/default/hdd", mount: "/dev/sdd TOP/default/hdd xfs rw 0 0", want: "below the data directory"},
		{what: "another pool's disk", dir: "TOP/disk/new", other: replica.PoolStatus{Name: "b", Path: "TOP/disk/b"}, want: "same file system as pool b"},
		{what: "another tmpfs", dir: "TOP/memory", mount: "tmpfs TOP/b tmpfs rw 0 0", other: replica.PoolStatus{Name: "b", Path: "TOP/b"}},
		{what: "not empty", dir: "TOP/disk/full", want: "not empty"},
		{what: "NFS", dir: "TOP/nas/new", want: "it is on nfs"},
		{what: "relative", dir: "disk", want: "absolute"},
	} {
		h, top := testHost(t, tt.mount)
		if err := os.MkdirAll(top+"/disk/moved/pool-hdd-0123abcd-1-89abcdef", 0o700); err != nil {
			t.Fatal(err)
		}
		asked := false
		h.Grant = func(string, bool) error {
			asked = true
			return nil
		}
		var others []replica.PoolStatus
		if tt.other.Path = strings.Replace(tt.other.Path, "TOP", top, 1); tt.other.Name != "" {
			others = append(others, tt.other)
		}
		dir := strings.Replace(tt.dir, "TOP", top, 1)
		_, err := h.PreparePool(control.PoolDir{Path: dir, OnRoot: tt.onRoot}, others)
		if _, missing := os.Stat(dir); tt.want == "" && (err != nil || missing != nil || !asked) {
			t.Errorf("%s: %v, %v, granted: %t", tt.what, err, missing, asked)
		}
		if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want) || asked && tt.what != "not empty") {
			t.Errorf("%s: %v, granted: %t; want %q", tt.what, err, asked, tt.want)
		}
	}
}
