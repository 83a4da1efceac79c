package monitorcmd

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

func qcow2Header(size uint64, backing string) clitest.SparseFile {
	head := make([]byte, 4096)
	copy(head, "QFI\xfb")
	binary.BigEndian.PutUint64(head[8:], 512)
	binary.BigEndian.PutUint32(head[16:], uint32(len(backing)))
	binary.BigEndian.PutUint64(head[24:], size)
	copy(head[512:], backing)
	return clitest.SparseFile{Size: 4096, Data: head}
}

// Goal: trinas df shows the same exact numbers on the nodes with and without a replica, and they add
// up. Method: real agents; the quota makes the capacity independent of the machine.
func TestDF(t *testing.T) {
	agents := agenttest.StartCluster(t, 2, clitest.RunAgent())
	run := func(a agenttest.Agent, args ...string) string {
		t.Helper()
		out, err := clitest.Run(t, append([]string{"--socket", a.Config.Control.Socket}, args...)...)
		if err != nil {
			t.Fatalf("trinas %s: %v", strings.Join(args, " "), err)
		}
		return out
	}
	a, mib := agents[0], bytes.Repeat([]byte{1}, 1<<20)
	run(a, "volume", "create", "vm", "--replicas", "1")
	run(a, "volume", "set", "vm", "--quota", "64M")
	const base, clone, plain = "images/900/base-900-disk-0.raw", "images/1000/vm-1000-disk-0.raw", "images/101/vm-101-disk-0.raw"
	clitest.WriteFiles(t, a, map[string]clitest.SparseFile{
		base: {Size: 1 << 40, Data: mib}, plain: {Size: 1 << 30, Data: mib[:64<<10]},
		"images/1000/vm-1000-disk-1.qcow2": qcow2Header(32<<30, "../900/base-900-disk-1.qcow2"),
		"images/1000/odd \n\x1b\xff.raw":   {Size: 8192, Data: mib[:8192]},
		"dump/vzdump-qemu-100.vma.zst":     {Size: 1 << 20, Data: mib},
		"template/iso/installer.img":       {Size: 512 << 10, Data: mib[:512<<10]},
		"notes/deep/down/file":             {Size: 1, Data: mib[:1]},
	})
	run(a, "image", "snapshot", "vm", "gold", base, plain)
	run(a, "image", "clone", "vm", base, clone)
	clitest.WriteFiles(t, a, map[string]clitest.SparseFile{clone: {Size: 256 << 10, Data: mib[:256<<10]}})

	for _, a := range agents {
		agenttest.WaitFor(t, a.Client, "the quota", func(st control.Status) bool {
			return len(st.Volumes) == 1 && st.Volumes[0].DiskFreeBytes > 0
		})
		clitest.Golden(t, "df", run(a, "df"))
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
		_, err := clitest.Run(t, append([]string{"--socket", a.Config.Control.Socket}, strings.Fields(args)...)...)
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
		out, err := clitest.Run(t, "--socket", a.Config.Control.Socket, "df", "nothing")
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
	clitest.Golden(t, "df-summary", SpaceText(control.Space{Volumes: []control.VolumeSpace{
		served("steady", 20<<30, new(51.2)), served("fast", 2<<40, new(0.5)), served("slow", 1<<20, new(1e6)), served("shrinks", -1<<30, nil),
		{Volume: "cut", UsedBytes: 1 << 30, ProvisionedBytes: 1 << 32, Outdated: true},
		{Volume: "far", Error: "it has no primary"},
	}}, false, false))
}
