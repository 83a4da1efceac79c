package lab

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"trinas/agent/load"
	"trinas/test/need"
)

// wearOfN1 returns n1's disks as trinas df --wear on n2 has them, once their period is at least leastSec.
func (u *play) wearOfN1(leastSec float64) (disks []load.DiskWear) {
	u.t.Helper()
	n2 := u.lab.Nodes[1]
	u.must(n2.Await(u.ctx, "a new sample of n1's three disks", func(ctx context.Context) (bool, error) {
		var wear struct {
			Disks []struct {
				Node string
				load.DiskWear
			}
		}
		out, err := n2.CLI(ctx, "df", "--wear", "--json")
		if err != nil {
			return false, err
		}
		u.must(json.Unmarshal(out, &wear))
		disks = nil
		for _, d := range wear.Disks {
			if d.Node == "n1" && d.DiskBytes != nil {
				disks = append(disks, d.DiskWear)
			}
		}
		return len(disks) == 3 && disks[0].PeriodSec >= leastSec, fmt.Errorf("%s", out)
	}))
	return disks
}

// Goal: trinas df --wear and the metrics agree with a known amount of writes, on a secondary whose data
// directory, log and pool each have a disk. A frozen pool does not stop them, a replayed log is not counted
// again, and an older node is named. Method: real agents, and loop devices.
func TestWear(t *testing.T) {
	t.Parallel()
	if err := Need("mkfs.xfs", "mkfs.btrfs", "mount", "fsfreeze"); err != nil {
		need.Missing(t, err)
	}
	const mib = 1 << 20
	old := programAt(t, release040)
	u := newPlay(t, 5*time.Minute, Options{Config: poolsConfig + MetricsConfig})
	ctx, l, n1, n2, n3 := u.ctx, u.lab, u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	hdd := filepath.Join(n1.Dir, "hdd")
	dirs := []string{n1.DataDir(), filepath.Join(n1.DataDir(), "log"), hdd}
	for i, kind := range []string{"xfs", "xfs", "btrfs"} {
		mountLoop(t, dirs[i], kind, "2G")
	}
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.must(l.SetPrimary(ctx, "v", n2))
	u.says(n1, 0, "", "pool", "add", "hdd", hdd)
	u.says(n2, 0, "", "volume", "create", "bulk", "--pool", "hdd", "--replicas", "1")

	settled := func() []load.DiskWear {
		u.says(n2, 0, "All replicas are the same", "verify", "v") // so all have applied the writes
		for _, dir := range dirs {
			u.must(exec.Command("sync", "--file-system", dir).Run())
		}
		return u.wearOfN1(u.wearOfN1(0)[0].PeriodSec + 4) // the first may be two samples old
	}
	write := func(volume string, totalBytes, blockBytes int) {
		f, block := n2.File(volume, "image", true), make([]byte, blockBytes)
		defer f.Close()
		for at := 0; at < totalBytes; at += blockBytes {
			_, _ = rand.Read(block) // it never fails
			u.must(f.Write(ctx, block, int64(at)))
		}
	}
	before := settled()
	write("v", 32*mib, mib)    // new blocks bypass the log, unless its flush is slow
	write("v", 16*mib, 16<<10) // small overwrites pass through it
	write("bulk", 24*mib, mib)
	after := settled()
	page, err := n1.Metrics(ctx)
	u.must(err)
	loggedMiB := uint64(32 + 24) // of the new blocks
	for _, volume := range []string{"v", "bulk"} {
		bypassed, err := page.Value(`trinas_deposited_bytes_total{volume="` + volume + `"}`)
		u.must(err)
		loggedMiB -= uint64(bypassed) / mib
	}
	table, err := n2.CLI(ctx, "df", "--wear")
	u.must(err)
	t.Logf("\n%s", table)
	for i, want := range []struct {
		pools                       []string
		guestMiB, leastMiB, mostMiB uint64
	}{
		{[]string{"default"}, 48, 32, 60},           // the page cache may absorb the overwrites
		{nil, 72, 16 + loggedMiB, 48 + 2*loggedMiB}, // the log also prepares its segments
		{[]string{"hdd"}, 24, 24, 32},
	} {
		d := after[i]
		written := *d.DiskBytes - *before[i].DiskBytes
		t.Logf("%s: %.1f MiB for %d bytes of guests", d.Device, float64(written)/mib, d.GuestBytes)
		if !slices.Equal(d.Pools, want.pools) || d.Log != (want.pools == nil) || d.GuestBytes != want.guestMiB*mib ||
			written < want.leastMiB*mib || written > want.mostMiB*mib {
			t.Errorf("%d bytes were written to %+v, want %+v", written, d, want)
		}
	}
	for name, least := range map[string]uint64{"trinas_pool_guest_written_bytes_total": 48 * mib,
		"trinas_disk_guest_written_bytes_total": 24 * mib, "trinas_disk_written_bytes_total": 16 * mib} {
		if got, err := n1.Metric(ctx, name); err != nil || got < float64(least) {
			t.Errorf("%s is %v (%v), want at least %d", name, got, err, least)
		}
	}

	u.restartAs(n1, n1.binary)
	u.allUpToDate()
	u.says(n2, 0, "All replicas are the same", "verify", "v")
	if got, err := n1.Metric(ctx, "trinas_pool_guest_written_bytes_total"); err != nil || got != 0 {
		t.Errorf("the replay of the log counts as %v bytes of guests (%v)", got, err)
	}
	u.restartAs(n3, old)
	u.must(n2.Await(ctx, "word of the older node", func(ctx context.Context) (bool, error) {
		out, err := n2.CLI(ctx, "df", "--wear")
		return bytes.Contains(out, []byte("n3 runs an older version")), err
	}))

	u.must(exec.Command("fsfreeze", "--freeze", hdd).Run())
	t.Cleanup(func() { _ = exec.Command("fsfreeze", "--unfreeze", hdd).Run() })
	// The pool fails only after two minutes, which TestPool_FailsAlone in replica/sim checks.
	f := n2.File("bulk", "image", false)
	defer f.Close()
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := f.Write(brief, []byte{1}, 0); err == nil {
		t.Error("the frozen pool does not block its replica")
	}
	write("v", mib, mib)
	if d := u.wearOfN1(u.wearOfN1(0)[0].PeriodSec + 4)[0]; d.GuestBytes != mib {
		t.Errorf("after a restart, and with a frozen pool, the data directory has %+v", d)
	}
}
