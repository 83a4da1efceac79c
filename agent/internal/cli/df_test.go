package cli

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"path"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/nfsgw/nfs3"
)

// writeFiles creates files in the volume vm, with their directories. Each has its data at its end.
func writeFiles(t *testing.T, a agenttest.Agent, files map[string]sparseFile) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nfs, err := nfs3.Dial(t.Context(), a.Config.NFS.Listen[0], "test", false)
	check(err)
	defer nfs.Close()
	for name, f := range files {
		dir, err := nfs.Mnt(t.Context(), "/vm")
		check(err)
		at := "/vm"
		for part := range strings.SplitSeq(path.Dir(name), "/") {
			_, _ = nfs.MkDir(t.Context(), dir, part, 0o755) // it may exist
			at += "/" + part
			dir, err = nfs.Mnt(t.Context(), at)
			check(err)
		}
		file, err := nfs.Create(t.Context(), dir, path.Base(name), 0o644)
		check(err)
		_, _, err = nfs.Write(t.Context(), file, f.size-uint64(len(f.data)), f.data, nfs3.FileSync)
		check(err)
	}
}

type sparseFile struct {
	size uint64
	data []byte
}

func qcow2Header(size uint64, backing string) sparseFile {
	head := make([]byte, 4096)
	copy(head, "QFI\xfb")
	binary.BigEndian.PutUint64(head[8:], 512)
	binary.BigEndian.PutUint32(head[16:], uint32(len(backing)))
	binary.BigEndian.PutUint64(head[24:], size)
	copy(head[512:], backing)
	return sparseFile{4096, head}
}

// Goal: trinas df shows the same exact numbers on the nodes with and without a replica, and they add
// up. Method: real agents; the quota makes the capacity independent of the machine.
func TestDF(t *testing.T) {
	agents := agenttest.StartCluster(t, 2, runAgent())
	run := func(a agenttest.Agent, args ...string) string {
		t.Helper()
		out, err := runCLI(t, append([]string{"--socket", a.Config.Control.Socket}, args...)...)
		if err != nil {
			t.Fatalf("trinas %s: %v", strings.Join(args, " "), err)
		}
		return out
	}
	a, mib := agents[0], bytes.Repeat([]byte{1}, 1<<20)
	run(a, "volume", "create", "vm", "--replicas", "1")
	run(a, "volume", "set", "vm", "--quota", "64M")
	const base, clone, plain = "images/900/base-900-disk-0.raw", "images/1000/vm-1000-disk-0.raw", "images/101/vm-101-disk-0.raw"
	writeFiles(t, a, map[string]sparseFile{
		base: {1 << 40, mib}, plain: {1 << 30, mib[:64<<10]},
		"images/1000/vm-1000-disk-1.qcow2": qcow2Header(32<<30, "../900/base-900-disk-1.qcow2"),
		"images/1000/odd \n\x1b\xff.raw":   {8192, mib[:8192]},
		"dump/vzdump-qemu-100.vma.zst":     {1 << 20, mib},
		"template/iso/installer.img":       {512 << 10, mib[:512<<10]},
		"notes/deep/down/file":             {1, mib[:1]},
	})
	run(a, "image", "snapshot", "vm", "gold", base, plain)
	run(a, "image", "clone", "vm", base, clone)
	writeFiles(t, a, map[string]sparseFile{clone: {256 << 10, mib[:256<<10]}})

	for _, a := range agents {
		agenttest.WaitFor(t, a.Client, "the quota", func(st control.Status) bool {
			return len(st.Volumes) == 1 && st.Volumes[0].DiskFreeBytes > 0
		})
		golden(t, "df", run(a, "df"))
		var s control.Space
		if err := json.Unmarshal([]byte(run(a, "df", "vm", "--guest", "1000", "--json")), &s); err != nil {
			t.Fatal(err)
		}
		v := s.Volumes[0]
		if v.UsedBytes != v.UniqueBytes+v.SharedBytes+v.OtherBytes+v.TrashBytes+v.ReclaimingBytes || v.UsedBytes+v.FreeBytes != 64<<20 ||
			len(v.Guests) != 1 || len(v.Guests[0].Images) != 3 {
			t.Errorf("on %s: %+v", a.Config.Node.Name, v)
		}
	}
	for args, words := range map[string]string{
		"df nothing": "trinas volume list", "df --guest 7": "has no images", "volume set vm": "add --quota",
		"volume set vm --quota much": `"much"`, "volume set vm --quota 500": "with its unit", "volume set nothing --quota 1G": "trinas volume list",
	} {
		_, err := runCLI(t, append([]string{"--socket", a.Config.Control.Socket}, strings.Fields(args)...)...)
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("trinas %s: %v, want %q", args, err, words)
		}
	}
	if out := run(a, "volume", "set", "vm", "--quota", "none"); out != "Volume vm has no quota.\n" {
		t.Errorf("removing the quota: %q", out)
	}
	if err := agents[1].Stop(); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, a.Client, "a refusal for lack of a majority", func(control.Status) bool {
		out, err := runCLI(t, "--socket", a.Config.Control.Socket, "df", "nothing")
		if err == nil {
			t.Fatalf("trinas df nothing, without a majority: %q", out)
		}
		return strings.Contains(err.Error(), "no majority")
	})
}

// Goal: df shows a forecast, and says what it does not know instead of showing zeros.
func TestSpaceText(t *testing.T) {
	served := func(name string, perDay int64, days *float64) control.VolumeSpace {
		return control.VolumeSpace{Volume: name, Served: true, CapacityBytes: 4 << 40, UsedBytes: 3 << 40, FreeBytes: 1 << 40,
			Growth: &control.Growth{BytesPerDay: perDay, DaysUntilFull: days}}
	}
	golden(t, "df-summary", spaceText(control.Space{Volumes: []control.VolumeSpace{
		served("steady", 20<<30, new(51.2)), served("fast", 2<<40, new(0.5)), served("slow", 1<<20, new(1e6)), served("shrinks", -1<<30, nil),
		{Volume: "cut", UsedBytes: 1 << 30, ProvisionedBytes: 1 << 32, Outdated: true},
		{Volume: "far", Error: "it has no primary"},
	}}, false, false))
}
