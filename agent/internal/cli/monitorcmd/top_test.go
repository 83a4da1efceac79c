package monitorcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/daemon"
	"trinas/agent/internal/term"
	"trinas/agent/load"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/test/need"
)

// fixedTop has a stalled guest, one that leads in each column, and files of no guest.
func fixedTop() control.Top {
	top := control.Top{IntervalSec: 3,
		Guests: []control.TopGuest{
			{VMID: 103, Name: "mail", Node: "n2", WaitingRequests: 16, OldestWaitSec: 75.2},
			{VMID: 101, Name: "web\x1b[2J", Node: "n2", ReadsPerSec: 900, ReadBytesPerSec: 900 << 12, ReadMs: 0.2},
			{VMID: 100, Name: "db", Node: "n1", ReadsPerSec: 0.3, ReadBytesPerSec: 1228, ReadMs: 1, WritesPerSec: 400, WriteBytesPerSec: 400 << 13, WriteMs: 31},
			{Node: "n1", WritesPerSec: 50, WriteBytesPerSec: 50 << 20, WriteMs: 9},
		},
		Incomplete: []control.TopNode{{Node: "n3", Reason: "n3 is unreachable: its guests are missing"}},
		Waits:      []replica.Wait{{Node: "n2", Volume: "slow", Reason: "it has no primary"}},
		Queued: []replica.QueuedRequests{
			{Volume: "vms", Path: "images/100/vm-100-disk-0.raw", Reason: "share", OldestSec: 0.2},
			{Volume: "vms", Path: "images/101/vm-101-disk-0.raw", Reason: "share", OldestSec: 0.4},
		},
	}
	for _, g := range top.Guests {
		image := control.TopImage{Path: load.OtherFiles, TopGuest: g}
		if g.VMID != 0 {
			image.Volume, image.Path = "vms", text.Name(agenttest.ImagePath(g.VMID, 0))
		}
		top.Total.Add(g.IO)
		top.Images = append(top.Images, image)
	}
	return top
}

// Goal: the layout changes only on purpose (-update), and fits a small terminal.
func TestTop_Text(t *testing.T) {
	top := term.Clean(fixedTop())
	guests, images := TopView{Order: TopOrders()[0]}, TopView{Order: TopOrders()[0], images: true}
	frame, _ := images.frame(topResult{top: top, at: time.Unix(0, 0)}, term.Size{Columns: 80, Rows: 12})
	clitest.Golden(t, "top", strings.Join([]string{guests.Text(top), images.Text(top), guests.Text(control.Top{IntervalSec: 3}),
		strings.Join(frame, "\n") + "\n"}, "---\n"))
}

// Goal: each order sorts by its column, and the stalled guest is first in all of them.
func TestTop_Sort(t *testing.T) {
	want := map[string][]int{"iops": {103, 101, 100, 0}, "reads": {103, 101, 100, 0}, "writes": {103, 100, 0, 101},
		"throughput": {103, 0, 101, 100}, "latency": {103, 100, 0, 101}, "waiting": {103, 101, 100, 0},
		"guest": {103, 0, 100, 101}, "name": {103, 0, 100, 101}, "node": {103, 100, 0, 101}}
	for _, order := range TopOrders() {
		top := fixedTop()
		order.sort(&top)
		var guests, images []int
		for i := range top.Guests {
			guests, images = append(guests, top.Guests[i].VMID), append(images, top.Images[i].VMID)
		}
		if !slices.Equal(guests, want[order.name]) || !slices.Equal(images, guests) {
			t.Errorf("%s: guests %v, images %v, want %v", order.name, guests, images, want[order.name])
		}
	}
	if _, err := clitest.Run(t, "top", "--sort", "size"); err == nil || !strings.Contains(err.Error(), "choose one of iops, ") {
		t.Errorf("an unknown column: %v", err)
	}
}

// sampleEverySecond shortens the tests' waits, and gives the guests names.
func sampleEverySecond(t *testing.T, names map[int]string) func(*daemon.Options) {
	proxmox := agenttest.ProxmoxGuests(t, names)
	return func(o *daemon.Options) {
		o.Config.Load.Interval = config.Duration(time.Second)
		o.Config.PVE.Dir = proxmox
	}
}

// awaitTop runs trinas top --json until wanted accepts its output.
func awaitTop(t *testing.T, a agenttest.Agent, what string, wanted func(control.Top) bool) (top control.Top) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("last output: %.2000s", fmt.Sprintf("%+v", top))
		}
	}()
	agenttest.WaitFor(t, a.Client, what, func(control.Status) bool {
		out, err := clitest.Run(t, "top", "--json", "--images", "--socket", a.Config.Control.Socket)
		top = control.Top{}
		return err == nil && json.Unmarshal([]byte(out), &top) == nil && wanted(top)
	})
	return top
}

// writeOverNBD has QEMU write to an image through an agent, up to four requests at a time, until the test
// ends.
func writeOverNBD(t *testing.T, a agenttest.Agent, volume, path string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "qemu-img", "bench", "-f", "raw", "-w", "--pattern", "7", "-d", "4", "-c", "1000000000",
		fmt.Sprintf("nbd+unix:///%s/%s?socket=%s", volume, path, a.Config.NBD.Socket))
	if err := cmd.Start(); err != nil {
		need.Missing(t, err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
}

// Goal: top shows the guests of all nodes, over NBD and NFS. When a volume stalls, its guests come
// first with their waiting requests, also in load --guests, and the stopped nodes are named.
// Method: three agents, QEMU and NFS clients. Two agents then stop, and only a volume with a single
// replica continues.
func TestTop_Cluster(t *testing.T) {
	need.LongRun(t) // three agents and QEMU
	agents := agenttest.StartCluster(t, 3, clitest.RunAgent(sampleEverySecond(t, map[int]string{100: "db", 101: "web"})))
	local, err := agents[0].CreateVolume(t.Context(), "local", 1)
	if err == nil {
		_, err = agents[0].CreateVolume(t.Context(), "vms", 3)
	}
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(agents, func(a agenttest.Agent) bool { return a.Config.Node.Name == local.Replicas[0].Node })
	a, others := agents[at], slices.Delete(slices.Clone(agents), at, at+1)
	read := func(through agenttest.Agent, volume string, vmid int) {
		m := through.Mount(t, volume)
		file := m.CreateFile(t, agenttest.ImagePath(vmid, 0), 1<<20)
		agenttest.Repeat(t, 10*time.Millisecond, func(ctx context.Context) { _, _, _ = m.Read(ctx, file, 0, 8192) })
	}
	read(a, "vms", 101)
	read(a, "local", 102)
	read(others[0], "vms", 103)
	for _, vmid := range []int{100, 104} {
		a.Mount(t, "vms").CreateFile(t, agenttest.ImagePath(vmid, 0), 1<<20)
		if err := a.Activate(t.Context(), "vms", agenttest.ImagePath(vmid, 0), 0); err != nil {
			t.Fatal(err)
		}
	}
	writeOverNBD(t, a, "vms", agenttest.ImagePath(100, 0))
	guest := func(top control.Top, vmid int) control.TopGuest {
		if i := slices.IndexFunc(top.Guests, func(g control.TopGuest) bool { return g.VMID == vmid }); i >= 0 {
			return top.Guests[i]
		}
		return control.TopGuest{}
	}
	top := awaitTop(t, others[1], "I/O of four guests", func(top control.Top) bool {
		return len(top.Guests) == 4 && len(top.Incomplete) == 0 && guest(top, 100).Name == "db" &&
			guest(top, 100).WritesPerSec >= 10 && guest(top, 103).ReadsPerSec >= 10
	})
	nbd, nfs := guest(top, 100), guest(top, 103)
	if size := nbd.WriteBytesPerSec / nbd.WritesPerSec; size < 4000 || size > 4200 || nbd.WriteMs <= 0 || nbd.Node != a.Config.Node.Name {
		t.Errorf("writes of 4 KiB over NBD: %+v", nbd)
	}
	if size := nfs.ReadBytesPerSec / nfs.ReadsPerSec; size < 8000 || size > 8400 || nfs.ReadMs <= 0 || nfs.Node != others[0].Config.Node.Name {
		t.Errorf("reads of 8 KiB over NFS: %+v", nfs)
	}

	for _, other := range others {
		if err := other.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	awaitTop(t, a, "waiting reads", func(top control.Top) bool { return guest(top, 101).WaitingRequests == 1 })
	writeOverNBD(t, a, "vms", agenttest.ImagePath(104, 0)) // waits for the image to open
	top = awaitTop(t, a, "three stalled guests", func(top control.Top) bool {
		return guest(top, 100).WaitingRequests > 0 && guest(top, 104).WaitingRequests == 1 && guest(top, 102).ReadsPerSec > 0 && len(top.Waits) > 0
	})
	if len(top.Guests) != 4 || top.Guests[3].VMID != 102 || guest(top, 100).OldestWaitSec <= guest(top, 104).OldestWaitSec {
		t.Errorf("the stalled guests are not first, or their ages are wrong: %+v", top.Guests)
	}
	for command, patterns := range map[string][]string{
		"top --once":    {`(?m)^100 +db +n\d +0 +0 +- +- +- +- +[1-4] +\d+s$`, `n\d is unreachable.*\nn\d is unreachable`, `volume vms on n\d: requests wait: `},
		"load --guests": {`OLDEST\nvms:images/10[01]/`, `(?m)^vms:images/100/.* [1-4] +\d+s$`, `n\d does not answer`},
	} {
		out, err := clitest.Run(t, append(strings.Fields(command), "--socket", a.Config.Control.Socket)...)
		t.Logf("trinas %s\n%s", command, out)
		for _, pattern := range patterns {
			if err != nil || !regexp.MustCompile(pattern).MatchString(out) {
				t.Errorf("trinas %s does not match %s: %v", command, pattern, err)
			}
		}
	}
}

// Goal: 1,000 busy images of 300 guests on another node are all listed. The log has the time that
// the command takes.
func TestTop_ManyImages(t *testing.T) {
	need.LongRun(t) // creates 1,000 images
	agents := agenttest.StartCluster(t, 2, clitest.RunAgent(sampleEverySecond(t, nil)))
	if _, err := agents[0].CreateVolume(t.Context(), "vms", 1); err != nil {
		t.Fatal(err)
	}
	// The node without the replica has to ask for the names of the images.
	if volumes, err := agents[0].Volumes(t.Context()); err != nil {
		t.Fatal(err)
	} else if volumes[0].Replicas[0].Node == "n1" {
		slices.Reverse(agents)
	}
	m := agents[0].Mount(t, "vms")
	var files [][]byte
	for n := range 1000 {
		files = append(files, m.CreateFile(t, agenttest.ImagePath(100+n%300, n/300), 0))
	}
	for part := range slices.Chunk(files, 100) {
		agenttest.Repeat(t, 200*time.Millisecond, func(ctx context.Context) {
			for _, file := range part {
				_, _, _ = m.Read(ctx, file, 0, 512)
			}
		})
	}
	awaitTop(t, agents[1], "all images", func(top control.Top) bool { return len(top.Images) == 1000 && len(top.Guests) == 300 })
	began := time.Now()
	out, err := clitest.Run(t, "top", "--images", "--socket", agents[1].Config.Control.Socket)
	t.Logf("trinas top --images: %d lines in %s", strings.Count(out, "\n"), time.Since(began))
	if err != nil {
		t.Error(err)
	}
}
