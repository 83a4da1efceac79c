package lab

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// storedPools has three killed nodes whose volume v is in the pool hdd: NODE/data, and the pool's directory
// NODE/hdd. Three files are in a checkpoint, and three in the log alone. The commit in its name has made it:
//
//	RECORD_POOLS=FILE go test ./test/lab -run TestDowngrade_Pools
const (
	storedPools     = stores + "/pools/ddd3549b.tar.gz"
	storedPoolFiles = 6
	poolsConfig     = rareCheckpoints + "[verify]\ninterval = \"0s\"\n[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"
)

// memoryDir returns a directory for pools, which need another file system than the data directory.
func memoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "trinas-test-pools-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Goal: a stored cluster with a pool opens whole, also if the disks have other mount points. It then goes
// back to release 0.4.0 by the steps of the manual, and not before. Method: real agents.
func TestDowngrade_Pools(t *testing.T) {
	t.Parallel()
	old := programAt(t, release040)
	disks := memoryDir(t)
	u := newPlay(t, 3*time.Minute, Options{Config: poolsConfig})
	ctx, l, first := u.ctx, u.lab, u.lab.Nodes[0]
	poolOf := func(n *Node) string { return filepath.Join(disks, n.Name, "hdd") }
	if archive := os.Getenv("RECORD_POOLS"); archive != "" {
		u.recordPools(archive, disks, poolOf)
		return
	}
	for dir, pattern := range map[string]string{l.Dir: "*/data", disks: "*/hdd"} {
		if out, err := exec.Command("tar", "-xzf", storedPools, "-C", dir, "--wildcards", pattern).CombinedOutput(); err != nil {
			t.Fatalf("unpack: %v: %s", err, out)
		}
	}
	for _, n := range l.Nodes {
		u.must(n.Launch(ctx))
	}
	for _, n := range l.Nodes {
		u.comesToSay(n, "pool hdd on "+n.Name+" is unavailable")
		u.says(n, 0, "has pool hdd", "pool", "add", "hdd", poolOf(n))
	}
	u.allUpToDate()
	u.files = storedPoolFiles
	u.readThroughAll()
	u.writeThroughAll()
	u.says(first, 0, "All replicas are the same", "verify", "v")

	u.says(first, 2, "this node has pool hdd, and release 0.4.0 knows no pools", prepareDowngrade(first, "0.4.0")...)
	u.says(first, 0, "All replicas of v are in pool default", "volume", "set", "v", "--pool", "default")
	for _, n := range l.Nodes {
		u.says(n, 0, "is removed", "pool", "remove", "hdd")
	}
	current := first.binary
	for _, n := range l.Nodes {
		u.says(n, 0, "This node is ready for release 0.4.0", prepareDowngrade(n, "0.4.0")...)
		u.restartAs(n, old)
		u.allUpToDate()
	}
	u.readThroughAll()
	u.writeThroughAll()
	u.says(first, 0, "All replicas are the same", "verify", "v")

	first.binary = current // only the command: the agent stays the older one
	u.says(first, 1, "upgrade trinas on this node", "volume", "create", "bulk", "--pool", "hdd")
	u.says(first, 1, "the agent does not know", "volume", "set", "v", "--pool", "hdd")
}

func (u *play) recordPools(archive, disks string, poolOf func(*Node) string) {
	l := u.lab
	u.must(l.Form(u.ctx))
	u.must(l.CreateVolume(u.ctx, "v"))
	u.writeThroughAll()
	var data, pools []string
	for _, n := range l.Nodes {
		u.must(os.MkdirAll(poolOf(n), 0o700))
		u.says(n, 0, "", "pool", "add", "hdd", poolOf(n))
		data, pools = append(data, n.Name+"/data"), append(pools, n.Name+"/hdd")
	}
	u.says(l.Nodes[0], 0, "", "volume", "set", "v", "--pool", "hdd")
	u.writeThroughAll()
	u.allCaughtUp()
	stopAll(u.ctx, l, syscall.SIGKILL)
	args := append([]string{"--sparse", "--exclude=ballast", "--owner=0", "--group=0", "-czf", archive, "-C", l.Dir}, data...)
	if out, err := exec.Command("tar", append(append(args, "-C", disks), pools...)...).CombinedOutput(); err != nil {
		u.t.Fatalf("pack: %v: %s", err, out)
	}
}
