package lab

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"trinas/nfsgw/nfs3"
)

// storedSites returns the archive with the data directories of the clusters office and far, as a release has
// written them, with a trash, restore points and a mirror. It is never recorded again. It was made by:
//
//	RECORD=COMMIT BINARY=FILE go test ./test/lab -run TestStoredSites
func storedSites(release string) string { return stores + "/sites/" + release + ".tar.gz" }

// The contents of the stored guests' disks, as numbers for play.content.
const (
	atThePoint   = iota + 1 // guest 100, in its oldest restore point
	inTheMirror             // guest 100 at the end, and in its newest far copy
	inTheTrash              // guest 102
	afterUpgrade            // guest 100, as this test writes it
)

// After an upgrade of both sites, the trash, the restore points and the far copies can be restored with
// the right bytes, and the mirror continues. The sites can then go back to 0.3.0. One of them can
// also go back to 0.5.0, and the mirror continues between the releases.
func TestStoredSites(t *testing.T) {
	t.Parallel()
	if release := os.Getenv("RECORD"); release != "" {
		recordSites(t, release, os.Getenv("BINARY"))
		return
	}
	t.Run("0.3.0", func(t *testing.T) {
		t.Parallel()
		old := programAt(t, release030)
		upgradeSites(t, release030).downgradeSites(old)
	})
	t.Run("0.4.0", func(t *testing.T) {
		t.Parallel()
		upgradeSites(t, release040)
	})
	t.Run("0.5.0", func(t *testing.T) {
		t.Parallel()
		old := programAt(t, release050)
		upgradeSites(t, release050).downgradeFarSite(old)
	})
	t.Run("0.6.0", func(t *testing.T) {
		t.Parallel()
		upgradeSites(t, release060)
	})
	t.Run("0.7.0", func(t *testing.T) {
		t.Parallel()
		upgradeSites(t, release070)
	})
}

func upgradeSites(t *testing.T, release string) *play {
	u := newSites(t, "")
	office, far := u.lab.Nodes[0], u.lab.Nodes[3]
	if out, err := exec.Command("tar", "-xzf", storedSites(release), "-C", u.lab.Dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v: %s", err, out)
	}
	u.startSites()

	if time.Now().Before(time.Date(2027, 12, 29, 0, 0, 0, 0, time.UTC)) { // a trash keeps a disk for 366 days at most
		u.says(office, 0, "", "restore", "102", "--yes")
		u.diskHas(office, "102", inTheTrash)
	}
	u.says(office, 0, "", "restore", "100", "--at", u.oldestPoint(office, "100"), "--as", "9100", "--yes")
	u.diskHas(office, "9100", atThePoint)
	u.says(far, 0, "", "restore", "office/100", "--as", "9100", "--yes")
	u.diskHas(far, "9100", inTheMirror)

	u.writeDisk(office, "100", afterUpgrade)
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	u.says(far, 0, "", "restore", "office/100", "--as", "9101", "--yes")
	u.diskHas(far, "9101", afterUpgrade)
	u.says(office, 0, "All replicas are the same", "verify", "v")
	return u
}

func (u *play) downgradeFarSite(old string) {
	office, far := u.lab.Nodes[0], u.lab.Nodes[3]
	u.says(far, 0, "This node is ready for release 0.5.0", prepareDowngrade(far, "0.5.0")...)
	u.restartAs(far, old)
	u.must(far.AwaitUpToDate(u.ctx, "v", far.Name))
	u.diskHas(far, "9101", afterUpgrade)
	u.writeDisk(office, "100", atThePoint)
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	u.says(far, 0, "", "restore", "office/100", "--as", "9102", "--yes")
	u.diskHas(far, "9102", atThePoint)
}

// downgradeSites follows the steps of docs/upgrade.md.
func (u *play) downgradeSites(old string) {
	office, far := u.lab.Nodes[0], u.lab.Nodes[3]
	stopAll(u.ctx, u.lab, syscall.SIGTERM)
	for _, n := range u.lab.Nodes {
		n.config = SmallLogConfig + quickCheckpoints // it has log.large_once off
		u.must(n.configure())
	}
	u.startSites()
	for _, n := range u.lab.Nodes {
		u.says(n, 0, "This node is ready for release 0.3.0", prepareDowngrade(n, "0.3.0")...)
	}
	stopAll(u.ctx, u.lab, syscall.SIGTERM)
	for _, n := range u.lab.Nodes {
		n.binary = old
	}
	u.startSites()
	u.diskHas(office, "100", afterUpgrade)
	u.diskHas(far, "9101", afterUpgrade)
}

func newSites(t *testing.T, binary string) *play {
	const config = "[verify]\ninterval = \"0s\"\n[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n[checkpoint]\ninterval = \"10s\"\n"
	return newPlay(t, 5*time.Minute, Options{Binary: binary, Nodes: 4, Config: config})
}

func (u *play) startSites() {
	for _, n := range u.lab.Nodes {
		u.must(n.Launch(u.ctx))
	}
	for _, n := range u.lab.Nodes {
		u.must(n.AwaitStart(u.ctx))
		u.must(n.AwaitUpToDate(u.ctx, "v", n.Name))
	}
}

func diskOfGuest(guest string) string { return fmt.Sprintf("images/%s/vm-%[1]s-disk-0.raw", guest) }

func (u *play) writeDisk(n *Node, guest string, content int) {
	u.t.Helper()
	images, err := n.OpenImages(u.ctx, "v", diskOfGuest(guest))
	u.must(err)
	defer images.Close()
	_, _, err = images.client.Write(u.ctx, images.handles[0], 0, u.content(content), nfs3.FileSync)
	u.must(err)
}

func (u *play) diskHas(n *Node, guest string, content int) {
	u.t.Helper()
	file := filepath.Join(u.t.TempDir(), "disk.raw")
	u.says(n, 0, "", "image", "export", "v", diskOfGuest(guest), file)
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, u.content(content)) {
		u.t.Errorf("the disk of guest %s on %s has %d bytes, which begin with %.16q; want content %d (%v)", guest, n.Name, len(got), got, content, err)
	}
}

// oldestPoint waits until a guest has a restore point, and returns the ID of its oldest.
func (u *play) oldestPoint(n *Node, guest string) string {
	u.t.Helper()
	var ids []string
	u.must(n.Await(u.ctx, "a restore point of guest "+guest, func(ctx context.Context) (bool, error) {
		out, err := n.CLI(ctx, "points", guest)
		ids = regexp.MustCompile(`point=\S+`).FindAllString(string(out), -1)
		return len(ids) > 0, err
	}))
	return slices.Min(ids) // an ID begins with the guest and the time
}

func recordSites(t *testing.T, release, binary string) {
	u := newSites(t, binary)
	nodes, far, err := u.lab.FormSites(u.ctx, "v")
	u.must(err)
	office := nodes[0]
	u.says(office, 0, "", "volume", "set", "v", "--trash", "366d")
	u.writeDisk(office, "100", atThePoint)
	u.says(office, 0, "", "protect", "v", "--guest", "100", "--keep", "last=20", "--every", "24h")
	u.oldestPoint(office, "100")
	u.must(far.Mirror(u.ctx, office, []string{"v", "--guest", "100"}, "--every", "10s"))
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	u.writeDisk(office, "100", inTheMirror)
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	u.writeDisk(office, "102", inTheTrash)
	u.says(office, 0, "", "image", "rm", "v", diskOfGuest("102"), "--yes")
	time.Sleep(2 * time.Second) // all nodes learn what is committed
	stopAll(u.ctx, u.lab, syscall.SIGKILL)
	u.pack(storedSites(release))
}
