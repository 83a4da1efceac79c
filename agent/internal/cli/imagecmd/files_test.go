package imagecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/bench"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
	"trinas/test/need"
)

// fileCluster has two agents, a Proxmox configuration, and the volume "vm" with one replica. Its
// commands go to the node without that replica.
type fileCluster struct {
	*testing.T
	here, dataNode agenttest.Agent
	proxmox        string
}

const storageConfig = `trinas: fast
	trinas-volume vm
	content-dirs backup=/archive

nfs: old
	export /vm
`

func startFileCluster(t *testing.T) fileCluster {
	f := fileCluster{T: t, proxmox: t.TempDir()}
	f.must(os.MkdirAll(filepath.Join(f.proxmox, "nodes/n1/qemu-server"), 0o700))
	f.must(os.WriteFile(filepath.Join(f.proxmox, "storage.cfg"), []byte(storageConfig), 0o600))
	agents := agenttest.StartCluster(t, 2, func(ctx context.Context, c config.Config) error {
		c.PVE.Dir = f.proxmox
		return clitest.RunAgent()(ctx, c)
	})
	v, err := agents[0].CreateVolume(t.Context(), "vm", 1)
	f.must(err)
	if f.here, f.dataNode = agents[0], agents[1]; v.Replicas[0].Node == "n1" {
		f.here, f.dataNode = f.dataNode, f.here
	}
	agenttest.WaitFor(t, f.here.Client, "volume", func(st control.Status) bool { return len(st.Volumes) == 1 })
	return f
}

func (f fileCluster) run(name string, test func(fileCluster)) {
	f.Run(name, func(t *testing.T) {
		f.T = t
		test(f)
	})
}

func (f fileCluster) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fileCluster) execute(ctx context.Context, in io.Reader, out io.Writer, args ...string) error {
	cmd := clitest.NewTree(out, io.Discard)
	cmd.SetIn(in)
	cmd.SetArgs(slices.Concat([]string{"--socket", f.here.Config.Control.Socket}, args))
	return cmd.ExecuteContext(ctx)
}

// ok runs a command that must succeed, and returns its output.
func (f fileCluster) ok(args ...string) string {
	f.Helper()
	var out bytes.Buffer
	if err := f.execute(f.Context(), strings.NewReader(""), &out, args...); err != nil {
		f.Fatalf("%q: %v", args, err)
	}
	return out.String()
}

// refused runs a command that must fail with one line that contains words.
func (f fileCluster) refused(words string, args ...string) {
	f.Helper()
	err := f.execute(f.Context(), strings.NewReader(""), io.Discard, args...)
	if err == nil || !strings.Contains(err.Error(), words) || strings.Contains(err.Error(), "\n") {
		f.Errorf("%q: %v, want one line with %q", args, err, words)
	}
}

// local creates a file on this machine.
func (f fileCluster) local(content []byte) string {
	name := filepath.Join(f.TempDir(), "local")
	f.must(os.WriteFile(name, content, 0o644))
	return name
}

func (f fileCluster) put(path string, content []byte) {
	f.Helper()
	f.ok("image", "import", "--", "vm", path, f.local(content))
}

// holds checks the content of the file that args select.
func (f fileCluster) holds(want []byte, args ...string) {
	f.Helper()
	if got := f.ok(slices.Concat([]string{"image", "export"}, args, []string{"-"})...); got != string(want) {
		f.Errorf("%q: exported %d bytes that differ from the expected %d", args, len(got), len(want))
	}
}

func (f fileCluster) list(args ...string) (entries []image.Entry) {
	f.Helper()
	f.must(json.Unmarshal([]byte(f.ok(append([]string{"ls", "--json"}, args...)...)), &entries))
	return entries
}

func (f fileCluster) await(what string, holds func() bool) {
	f.Helper()
	agenttest.WaitFor(f.T, f.here.Client, what, func(control.Status) bool { return holds() })
}

func (f fileCluster) tempFiles() []image.Entry { return f.list("vm", ".trinas-tmp") }

// randomSource returns other bytes with each call of randomBytes, and the same ones in each run.
var randomSource = rand.NewChaCha8([32]byte{})

func randomBytes(n int) []byte {
	b := make([]byte, n)
	randomSource.Read(b)
	return b
}

// qcow2Head is the header of a qcow2 image, with the name of its backing file.
func qcow2Head(backing string) []byte {
	head := append(make([]byte, 128), backing...)
	copy(head, "QFI\xfb")
	if backing != "" {
		head[15], head[19] = 128, byte(len(backing))
	}
	return head
}

// Goal: the commands for files do what they promise, and leave no temporary file. Method: real
// agents, asked through a node without a replica.
func TestFiles(t *testing.T) {
	f := startFileCluster(t)
	f.run("RoundTrip", testRoundTrip)
	f.run("HugeSparseImage", testHugeSparseImage)
	f.run("OddNames", testOddNames)
	f.run("BadImports", testBadImports)
	f.run("InterruptedImport", testInterruptedImport)
	f.run("ContinuedImport", testContinuedImport)
	f.run("NameTakenMeanwhile", testNameTakenMeanwhile)
	f.run("ExportIsConsistent", testExportIsConsistent)
	f.run("Resize", testResize)
	f.run("InUse", testInUse)
	f.run("ListActive", testListActive)
	f.run("Remove", testRemove)
	f.run("VolumeIDs", testVolumeIDs)
	f.run("Completion", testCompletion)
	f.run("Bench", testBench)
	if left := f.tempFiles(); len(left) > 0 {
		t.Errorf("temporary files are left: %v", left)
	}
}

func testResize(f fileCluster) {
	content := randomBytes(8192)
	f.put("resize.raw", content)
	f.ok("image", "snapshot", "vm", "before", "resize.raw")
	f.ok("image", "resize", "vm", "resize.raw", "+1000") // rounded up
	f.holds(slices.Concat(content, make([]byte, 1024)), "vm", "resize.raw")
	f.refused("--shrink", "image", "resize", "vm", "resize.raw", "4K")
	f.ok("image", "resize", "vm", "resize.raw", "4K", "--shrink")
	f.ok("image", "resize", "vm", "resize.raw", "8K")
	f.holds(slices.Concat(content[:4096], make([]byte, 4096)), "vm", "resize.raw")
	f.holds(content, "vm", "resize.raw", "--snapshot", "before")

	f.put("cloud.img", qcow2Head(""))
	f.put("cloud.qcow2", qcow2Head(""))
	f.refused("qcow2 format", "image", "resize", "vm", "cloud.img", "+1G")
	f.refused("qcow2 image", "image", "resize", "vm", "cloud.qcow2", "+1G", "--raw")
	f.ok("image", "resize", "vm", "cloud.img", "+1G", "--raw")
	f.refused("16 TiB", "image", "resize", "vm", "resize.raw", "+7E")
	f.refused("size", "image", "resize", "vm", "resize.raw", "big")
	f.refused("no such file", "image", "resize", "vm", "none.raw", "1G")
}

func testInUse(f fileCluster) {
	const path = "images/200/vm-200-disk-0.raw"
	content := randomBytes(4096)
	f.put(path, content)
	refuseAll := func(words string) {
		f.Helper()
		f.refused(words, "image", "rm", "vm", path)
		f.refused(words, "image", "resize", "vm", path, "+1M")
		f.refused(words, "image", "import", "vm", path, f.local([]byte("new")), "--replace")
		f.holds(content, "vm", path)
	}
	for _, a := range []agenttest.Agent{f.here, f.dataNode} {
		f.must(a.Activate(f.Context(), "vm", path, 0))
		refuseAll("active on " + a.Config.Node.Name)
		f.must(a.Deactivate(f.Context(), "vm", path, 0))
	}
	f.put("images/201/vm-201-disk-0.qcow2", qcow2Head("../200/vm-200-disk-0.raw"))
	refuseAll("backing file of images/201/vm-201-disk-0.qcow2")
	f.ok("image", "rm", "vm", "images/201/vm-201-disk-0.qcow2")

	f.must(f.dataNode.Activate(f.Context(), "vm", path, 0))
	disk, err := f.dataNode.Disk(f.Context(), "vm", path)
	f.must(err)
	guest := exec.CommandContext(f.Context(), "qemu-io", "-f", "raw", "nbd+unix:///"+disk.Export+"?socket="+disk.Socket)
	_, err = guest.StdinPipe()
	f.must(err)
	prompt, err := guest.StdoutPipe()
	f.must(err)
	if err := guest.Start(); err != nil {
		need.Missing(f, err)
	}
	f.Cleanup(func() { _ = guest.Wait() }) // the test's context has killed it
	_, err = prompt.Read(make([]byte, 1))
	f.must(err)
	refuseAll(fmt.Sprintf("open in process %d (qemu-io) on node %s", guest.Process.Pid, f.dataNode.Config.Node.Name))
}

func testRemove(f fileCluster) {
	content := randomBytes(5000)
	for _, name := range []string{"kept.raw", "deleted.raw"} {
		f.put(name, content)
		f.ok("image", "snapshot", "vm", "s", name)
		f.refused("--keep-snapshots", "image", "rm", "vm", name)
		f.refused("has snapshots", "image", "import", "vm", name, f.local(content), "--replace")
	}
	f.ok("image", "clone", "vm", "deleted.raw", "clone.raw")
	f.ok("image", "rm", "vm", "kept.raw", "--keep-snapshots")
	f.ok("image", "rm", "vm", "deleted.raw", "--delete-snapshots")
	f.refused("no such file", "ls", "vm", "kept.raw")
	f.refused("no such file", "image", "rm", "vm", "deleted.raw")
	f.holds(content, "vm", "kept.raw", "--snapshot", "s")
	f.holds(content, "vm", "clone.raw")
	if out := f.ok("image", "snapshots", "vm"); strings.Contains(out, "deleted.raw") {
		f.Errorf("a snapshot is left: %s", out)
	}

	f.put("archive/b.vma", content)
	f.put("archive/b.vma.protected", nil)
	f.put("template/iso/used.iso", content)
	f.must(os.WriteFile(filepath.Join(f.proxmox, "nodes/n1/qemu-server/300.conf"), []byte("ide2: fast:iso/used.iso,media=cdrom\n"), 0o600))
	f.refused("protected backup", "image", "rm", "fast:backup/b.vma")
	f.refused("protected backup", "image", "import", "fast:backup/b.vma", f.local(content), "--replace")
	f.refused("attached to guest 300", "image", "rm", "vm", "template/iso/used.iso")
	f.refused("not a regular file", "image", "rm", "vm", "archive")

	const replaced = replica.ReplacedDir + "/2-0-n3-00000000"
	f.here.Mount(f.T, "vm").CreateFile(f.T, replaced, 4096)
	f.holds(append(make([]byte, 4095), 1), "vm", replaced)
	f.ok("image", "rm", "vm", replaced)
}

func testVolumeIDs(f fileCluster) {
	for id, path := range map[string]string{
		"fast:100/vm-100-disk-0.raw": "images/100/vm-100-disk-0.raw",
		"vm:100/vm-100-disk-1.raw":   "images/100/vm-100-disk-1.raw",
		"fast:iso/x.iso":             "template/iso/x.iso",
		"fast:vztmpl/t.tar.zst":      "template/cache/t.tar.zst",
		"fast:backup/v.vma.zst":      "archive/v.vma.zst",
		"vm:backup/v.vma.zst":        "dump/v.vma.zst",
		"fast:vm-102-disk-0.raw":     "images/102/vm-102-disk-0.raw",
		"fast:plain/a:b":             "plain/a:b",

		"fast:100/base-100-disk-0.raw/101/vm-101-disk-0.raw": "images/101/vm-101-disk-0.raw",
	} {
		f.ok("image", "import", id, f.local([]byte(id)))
		f.holds([]byte(id), "vm", path)
	}
	f.refused("give images/103/a.raw", "image", "import", "vm", "/mnt/pve/fast/images/103/a.raw", f.local([]byte("x")))
	const a, b = "fast:100/vm-100-disk-0.raw", "vm:100/vm-100-disk-1.raw"
	f.ok("image", "snapshot", "at:noon", a, b)
	f.ok("image", "snapshot", a, "second", b)
	f.ok("image", "snapshot", "vm", "third", a)
	if out := f.ok("image", "snapshots", b); !strings.Contains(out, "at:noon") || !strings.Contains(out, "second") || strings.Contains(out, "third") {
		f.Errorf("snapshots: %s", out)
	}
	f.ok("image", "rollback", "second", a, "--yes")
	f.ok("image", "delete-snapshot", a, "third")
	f.ok("image", "clone", a, "fast:100/vm-100-disk-2.raw")
	f.ok("image", "activate", a)
	f.ok("image", "deactivate", a)
	if got := f.list("fast:100"); len(got) != 3 {
		f.Errorf("guest 100 has %v", got)
	}
	f.refused("type nfs", "image", "rm", "old:100/vm-100-disk-2.raw")
	f.refused("one volume", "image", "clone", a, "other:100/vm-100-disk-3.raw")
	f.refused("no such volume", "ls", "other:100")
	f.refused(`".."`, "ls", "fast:iso/../../images")
}

func testCompletion(f fileCluster) {
	f.put("images/400/vm-400-disk-0.raw", nil)
	for line, want := range map[string]string{
		"ls ":                                 "vm\nfast:\n:6\n",
		"ls vm ima":                           "images/\n:6\n",
		"image rm vm images/400/":             "images/400/vm-400-disk-0.raw\n:4\n",
		"image export fast:40":                "fast:400/\n:6\n",
		"image export fast:vz":                "fast:vztmpl/\n:6\n",
		"image snapshot s fast:400/v":         "fast:400/vm-400-disk-0.raw\n:4\n",
		"image rollback vm s images/40":       "images/400/\n:6\n",
		"image export fast:400/a.raw ":        ":0\n",
		"image resize vm images/400/a.raw im": ":4\n",
	} {
		args := slices.Concat([]string{"__complete", "--socket", f.here.Config.Control.Socket}, strings.Split(line, " "))
		if got, err := clitest.Run(f.T, args...); got != want || err != nil {
			f.Errorf("%q: %q, %v, want %q", line, got, err, want)
		}
	}
}

func testBench(f fileCluster) {
	var report struct {
		Primary      string         `json:"primary"`
		PrimaryAfter string         `json:"primary_after"`
		UpToDate     int            `json:"up_to_date"`
		ImageBytes   uint64         `json:"image_bytes"`
		Results      []bench.Result `json:"results"`
	}
	f.must(json.Unmarshal([]byte(f.ok("bench", "vm", "--size", "8M", "--duration", "300ms", "--json")), &report))
	if len(report.Results) != 6 || report.ImageBytes != 8<<20 || report.Primary != f.dataNode.Config.Node.Name || report.PrimaryAfter != report.Primary || report.UpToDate != 1 {
		f.Fatalf("report: %+v", report)
	}
	for _, r := range report.Results {
		if r.Requests == 0 || r.P50 <= 0 || r.P99 < r.P50 || r.P99 > r.Took || r.BytesPerSecond != r.IOPS*float64(r.BlockBytes) {
			f.Errorf("result: %+v", r)
		}
	}
	f.refused("more than half", "bench", "vm", "--size", "1E")
	f.refused("--duration", "bench", "vm", "--duration", "1d")

	ctx, interrupt := context.WithTimeout(f.Context(), time.Minute)
	defer interrupt()
	ended := make(chan error)
	go func() { ended <- f.execute(ctx, nil, io.Discard, "bench", "vm", "--size", "4M", "--duration", "10m") }()
	f.await("filled scratch image", func() bool { temp := f.tempFiles(); return len(temp) == 1 && temp[0].UsedBytes == 4<<20 })
	interrupt()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "interrupted") || len(f.tempFiles()) > 0 {
		f.Errorf("after Ctrl-C: %v, with %v left", err, f.tempFiles())
	}
}
