package filesystems

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/test/lab"
	"trinas/test/need"
)

func TestMain(m *testing.M) {
	need.PrivateMounts()
	m.Run()
}

// Goal: a volume behaves alike on ext4, XFS and btrfs, from its first write to a disk without a free byte and back (conform).
func TestConformance(t *testing.T) {
	program := trinasProgram(t)
	for _, fs := range []onLoop{{"ext4", "-b 4096 -m 0"}, {"xfs", ""}, {"btrfs", ""}} {
		t.Run(fs.name, func(t *testing.T) {
			t.Parallel()
			if err := lab.Need("ip", "mount", "mkfs."+fs.name); err != nil {
				need.Missing(t, err)
			}
			conform(startCluster(t, program, 3, 3*time.Minute, fs.mount), fs)
		})
	}
}

// onLoop is a file system on a loop device. The first node has a second one as its log device.
type onLoop struct{ name, mkfsOptions string }

func (fs onLoop) mount(c *cluster, number int, n *lab.Node) {
	dirs := []string{n.DataDir()}
	if number == 0 {
		dirs = append(dirs, filepath.Join(n.DataDir(), replica.LogDir))
	}
	for i, dir := range dirs {
		file := filepath.Join(n.Dir, fmt.Sprint("disk", i))
		c.must(os.MkdirAll(dir, 0o700))
		c.run("truncate -s 640M " + file)
		c.run(fmt.Sprintf("mkfs.%s -q %s %s", fs.name, fs.mkfsOptions, file))
		if out, err := exec.Command("mount", "-o", "loop", file, dir).CombinedOutput(); err != nil {
			need.Unavailable(c.t, "this machine cannot mount %s: %v: %s", fs.name, err, out)
		}
		c.t.Cleanup(func() {
			if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil { // other tests' agents may have a copy of the mount
				c.t.Errorf("unmount %s: %v", dir, err)
			}
		})
	}
}

func (onLoop) settle(c *cluster, n *lab.Node) { c.run("sync -f " + n.DataDir()) }

func fillerOf(n *lab.Node) string { return filepath.Join(n.DataDir(), "filler") }

func (fs onLoop) squeeze(c *cluster, n *lab.Node, leaveBytes uint64) {
	fs.settle(c, n)
	f, err := os.OpenFile(fillerOf(n), os.O_CREATE|os.O_WRONLY, 0o600)
	c.must(err)
	defer f.Close()
	step := uint64(64 * mib)
	if leaveBytes > 0 {
		step = max(c.freeBytes(n), leaveBytes) - leaveBytes
	}
	for step >= disk.BlockBytes {
		info, err := f.Stat()
		c.must(err)
		err = unix.Fallocate(int(f.Fd()), 0, info.Size(), int64(step))
		if disk.IsNoSpace(err) {
			step /= 4
		} else if c.must(err); leaveBytes > 0 {
			break
		}
	}
	fs.settle(c, n) // btrfs counts it only then
}

func (onLoop) release(c *cluster, n *lab.Node) { c.must(os.Remove(fillerOf(n))) }

// particular expects reflinks except on ext4, and No_COW on btrfs, without which overwrites alone fill the disk.
func (fs onLoop) particular(c *cluster, m *image) {
	if fs.name == "ext4" {
		return
	}
	// A merge goes through the log while a replica does not answer, which a busy machine can cause.
	for tries := 1; !mergesByReflink(c, m); tries++ {
		if tries == 3 {
			c.t.Fatal("three merges have copied their data")
		}
	}
	if fs.name != "btrfs" {
		return
	}
	objects, _ := c.objects(c.first)
	segments, _ := filepath.Glob(filepath.Join(c.first.DataDir(), replica.LogDir, "0*.wal"))
	for _, path := range []string{objects[0], segments[len(segments)-1]} {
		const noCOW = 0x00800000 // ioctl_iflags(2)
		f, err := os.Open(path)
		c.must(err)
		flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
		if f.Close(); err != nil || flags&noCOW == 0 {
			c.t.Errorf("%s lacks No_COW: attributes %#x, %v", path, flags, err)
		}
	}
}
