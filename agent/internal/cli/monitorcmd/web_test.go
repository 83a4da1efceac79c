package monitorcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/chromium"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/daemon"
	"trinas/nfsgw/nfs3"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// office is a cluster with guests, and a browser that shows the page of its first node.
type office struct {
	*testing.T
	agents   []agenttest.Agent
	tab      *chromium.Tab
	pictures string // the directory for screenshots; "": none are taken
}

// Goal: after a login by the link of trinas web, the page shows a healthy cluster with its guests
// and images, then a full volume, a lost node, a resync, stalled guests, and a stopped agent.
// Method: three agents, NFS clients and headless Chromium. With TRINAS_PICTURES=DIR (make
// screenshots), the guests run for longer, and each state is saved as screenshots.
func TestWeb_Browser(t *testing.T) {
	need.LongRun(t) // three agents and a browser
	o := &office{T: t, tab: chromium.Start(t), pictures: os.Getenv("TRINAS_PICTURES")}
	names := map[int]string{100: "postgres", 101: "web", 102: "mail", 103: "gitlab", 104: "monitoring"}
	run := clitest.RunAgent(sampleEverySecond(t, names), func(d *daemon.Options) {
		d.Config.Web.Listen = agenttest.FreeAddress(t)
		d.Config.Resync.Rate = config.MiB // slow enough to be seen
	})
	o.agents = agenttest.StartCluster(t, 3, run)
	o.createGuests()
	o.checkHealthy()

	o.checkFull()

	o.must(o.agents[2].Stop())
	o.tab.Expect("#health", "Warning", "Tolerates no failure", "node n3 is unreachable", "Next step: start it", "2 of 3", "4 of 6")
	o.tab.Expect("#volumes", "n3 secondary Outdated")
	o.tab.Expect("#guests", "n3 is unreachable")
	o.tab.Expect("#events", "The connection to n3 was lost: its port is closed", "Node n3 is unreachable at ", "No answer from n3")
	o.photograph("degraded")

	o.checkResync(run)

	o.must(o.agents[2].Stop())
	o.must(o.agents[1].Stop())
	o.tab.Expect("#guests tbody tr.bad", " for ")
	o.tab.Expect("#volumes", "No primary", "free space unknown")
	o.photograph("stalled")

	o.must(o.agents[0].Stop())
	o.tab.Expect("#outage", "the agent is unreachable")
	o.tab.Expect("#verdict", "Unknown")
	o.photograph("unreachable")
}

func (o *office) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

// writeData writes mebibytes of data to the start of a file.
func writeData(ctx context.Context, m *agenttest.Mount, file []byte, mebibytes int) (err error) {
	data := bytes.Repeat([]byte{7}, 1<<20)
	for n := 0; n < mebibytes && err == nil; n++ {
		_, _, err = m.Write(ctx, file, uint64(n)<<20, data, nfs3.FileSync)
	}
	return err
}

// createGuests creates two volumes, an ISO image, a template with a clone, and five running guests.
func (o *office) createGuests() {
	ctx, a := o.Context(), o.agents[0]
	for _, name := range []string{"vms", "media"} {
		_, err := a.CreateVolume(ctx, name, 3)
		o.must(err)
	}
	media := a.Mount(o.T, "media")
	o.must(writeData(ctx, media, media.CreateFile(o.T, "template/iso/debian.iso", 0), 24))
	for n, mebibytes := range []int{24, 8, 12, 16, 4} {
		m := o.agents[n%2].Mount(o.T, "vms")
		file := m.CreateFile(o.T, agenttest.ImagePath(100+n, 0), uint64(mebibytes)<<22)
		o.must(writeData(ctx, m, file, mebibytes))
		data := bytes.Repeat([]byte{9}, 4096<<(n%3))
		agenttest.Repeat(o.T, time.Duration(4+6*n)*time.Millisecond, func(ctx context.Context) {
			offset := func() uint64 { return rand.Uint64N(uint64(mebibytes-1)<<8) << 12 }
			for range int(3 + 2*math.Sin(float64(time.Now().UnixMilli())/3000+float64(n))) { // a load that varies
				_, _, _ = m.Read(ctx, file, offset(), uint32(len(data)))
			}
			_, _, _ = m.Write(ctx, file, offset(), data, nfs3.FileSync)
		})
	}
	for _, name := range []string{"before-upgrade", "nightly"} {
		o.must(a.TakeSnapshot(ctx, "vms", name, []string{agenttest.ImagePath(100, 0)}))
	}
	m, template := a.Mount(o.T, "vms"), "images/900/base-900-disk-0.raw"
	o.must(writeData(ctx, m, m.CreateFile(o.T, template, 32<<20), 8))
	o.must(a.CloneImage(ctx, "vms", template, "", agenttest.ImagePath(101, 1)))
	for name, quota := range map[string]uint64{"vms": 256 << 20, "media": 32 << 20} {
		agenttest.WaitFor(o.T, a.Client, "a quota", func(control.Status) bool { return a.SetQuota(ctx, name, quota, false) == nil })
	}
}

// logIn opens the page, which then fetches everything.
func (o *office) logIn() {
	out, err := clitest.Run(o.T, "web", "--json", "--socket", o.agents[0].Config.Control.Socket)
	var login control.WebLogin
	if err != nil || json.Unmarshal([]byte(out), &login) != nil || !strings.HasPrefix(login.Link, login.Address+"login#") || len(login.Fingerprint) != 95 {
		o.Fatalf("trinas web: %v, %s", err, out)
	}
	o.tab.Open(login.Link)
}

func (o *office) checkHealthy() {
	samples := 3
	if o.pictures != "" {
		samples = 30
	}
	agenttest.WaitFor(o.T, o.agents[0].Client, "history", func(control.Status) bool {
		top, err := o.agents[0].Top(o.Context(), false, time.Hour)
		return err == nil && len(top.History.Time) >= samples
	})
	o.logIn()
	o.tab.Expect("#health", "Healthy", "Tolerates one failure", "3 of 3", "6 of 6")
	o.tab.Expect("#volumes", "of 256 MiB used", "24 MiB of 32 MiB used (75%)", "Provisioned 320 MiB", "needs a day of history")
	o.tab.Expect("#guests", "100 postgres n1", "101 web n2", "Mean latency")
	o.tab.Expect("#images", "7 images, 2 snapshots", "clone of base-900-disk-0.raw", "100 postgres")
	o.tab.Click("#images tbody button")
	o.tab.Expect("#images .snapshots", "nightly 20", "before-upgrade 20")
	o.tab.Expect("#nodes", "primary of ", "Data disk", "Load average")
	o.tab.Expect("#events", "Snapshot nightly of vms:images/100/vm-100-disk-0.raw was taken.")
	if lines := o.tab.Eval(`document.querySelectorAll("#guests polyline").length >= 6`); lines != "true" {
		o.Error("the charts of the guests' I/O lack lines")
	}
	o.photograph("healthy")
	if o.pictures != "" {
		o.tab.Screenshot(filepath.Join(o.pictures, "web-page.png"), "#guests")
	}
}

func (o *office) checkFull() {
	m := o.agents[0].Mount(o.T, "media")
	if err := writeData(o.Context(), m, m.CreateFile(o.T, "template/iso/windows.iso", 0), 64); err == nil {
		o.Fatal("the volume took more than its quota")
	}
	o.logIn()
	o.tab.Expect("#problems", "media", "Next step: ")
	o.tab.Expect("#volumes", "media Full", "Full now")
	o.tab.Expect("#guests", "postgres")
	o.photograph("full")
	o.must(o.agents[0].SetQuota(o.Context(), "media", 64<<20, false))
	if o.pictures != "" {
		o.tab.Expect("#verdict", "Healthy")
	}
}

// checkResync starts the stopped third agent with a damaged replica of vms, and has that rebuilt.
func (o *office) checkResync(run agenttest.RunFunc) {
	ctx, a, n3 := o.Context(), o.agents[0], &o.agents[2]
	service, err := a.Service(ctx, "vms")
	o.must(err)
	checkpoint := filepath.Join(n3.Config.DataDir, replica.VolumeDir(service.ID), volume.CheckpointFile)
	data, err := os.ReadFile(checkpoint)
	o.must(err)
	data[50] ^= 1
	o.must(os.WriteFile(checkpoint, data, 0o600))
	_, n3.Stop = agenttest.Start(o.T, n3.Config, run)
	o.tab.Expect("#volumes", "n3 diskless Failed")
	agenttest.WaitFor(o.T, a.Client, "a rebuild", func(control.Status) bool { return a.RebuildReplica(ctx, "vms", "n3", true) == nil })
	o.tab.Expect("#volumes", "SyncTarget", "Resync of n3", "% of ")
	o.photograph("resync")
}

// photograph saves screenshots of the page for each device.
func (o *office) photograph(state string) {
	if o.pictures == "" {
		return
	}
	for name, device := range map[string]chromium.Device{"desktop": chromium.Desktop, "dark": chromium.Dark, "phone": chromium.Phone} {
		o.tab.Emulate(device)
		o.tab.Screenshot(filepath.Join(o.pictures, fmt.Sprintf("%s-%s.png", state, name)), "#events")
	}
	o.tab.Emulate(chromium.Desktop)
}
