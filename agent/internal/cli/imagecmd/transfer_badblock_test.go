package imagecmd

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica/disk"
)

// corrupt changes a byte of the stored block that begins with these bytes.
func (f fileCluster) corrupt(start []byte) {
	f.Helper()
	objects, _ := filepath.Glob(filepath.Join(f.dataNode.Config.DataDir, "volumes/*/objects/*/*"))
	for _, object := range objects {
		stored, _ := os.ReadFile(object)
		if at := bytes.Index(stored, start); at >= 0 {
			file, err := os.OpenFile(object, os.O_WRONLY, 0)
			f.must(err)
			defer file.Close()
			_, err = file.WriteAt([]byte{^start[0]}, int64(at))
			f.must(err)
			return
		}
	}
	f.Fatal("no object has the block")
}

// Goal: an export fails at a bad block, or on request replaces exactly the bad blocks by zeros, lists
// them and exits with 2. Method: real agents, with changed bytes in a volume's only replica.
func TestExport_BadBlocks(t *testing.T) {
	t.Parallel()
	f := startFileCluster(t)
	const mib, block = 1 << 20, disk.BlockBytes
	image, content := agenttest.ImagePath(100, 0), randomBytes(2*mib+100)
	f.put(image, content)
	f.ok("image", "snapshot", "vm", "monday", image)
	f.must(os.WriteFile(filepath.Join(f.proxmox, "nodes/n1/qemu-server/100.conf"), []byte("scsi0: fast:100/vm-100-disk-0.raw\n"), 0o600))
	f.ok("protect", "vm", "--keep", "daily=3")
	f.await("a restore point", func() bool { return strings.Contains(f.ok("points", "100"), "point=") })

	wantBad, want := []skippedRange{{mib - block, 2 * block}, {2 * mib, 100}}, slices.Clone(content)
	for _, r := range wantBad {
		for at := r.Offset; at < r.Offset+r.Length; at += block {
			f.corrupt(content[at:][:32])
		}
		clear(want[r.Offset:][:r.Length])
	}
	for name, from := range map[string][]string{"image": nil, "snapshot": {"--snapshot", "monday"}, "point": {"--at", "0s"}} {
		f.run(name, func(f fileCluster) {
			target := filepath.Join(f.TempDir(), "out.raw")
			export := slices.Concat([]string{"image", "export", "vm", image, target}, from)
			err := f.execute(f.Context(), nil, io.Discard, export...)
			for _, words := range []string{"export " + image, "offset 1044480 ", "--skip-bad-blocks"} {
				if err == nil || !strings.Contains(err.Error(), words) {
					f.Errorf("the error is %v, want one with %q", err, words)
				}
			}
			if _, err := os.Stat(target); err == nil {
				f.Error("the failed export has left a file")
			}

			var out bytes.Buffer
			if err := f.execute(f.Context(), nil, &out, append(export, "--skip-bad-blocks", "--json")...); err != exportIncomplete {
				f.Fatalf("the export ends with %v, want %v", err, exportIncomplete)
			}
			var result exportResult
			f.must(json.Unmarshal(out.Bytes(), &result))
			if got, _ := os.ReadFile(target); !bytes.Equal(got, want) || !slices.Equal(result.BadBlocks, wantBad) {
				f.Errorf("the file is right: %t; the output is %s", bytes.Equal(got, want), &out)
			}
		})
	}
	f.run("pipe", func(f fileCluster) {
		var data, report bytes.Buffer
		cmd := clitest.NewTree(&data, &report)
		cmd.SetArgs([]string{"--socket", f.here.Config.Control.Socket, "image", "export", "vm", image, "-", "--skip-bad-blocks"})
		err := cmd.ExecuteContext(f.Context())
		if err != exportIncomplete || !bytes.Equal(data.Bytes(), want) || !strings.HasSuffix(report.String(), "OFFSET   LENGTH\n1044480  8192\n2097152  100\n") {
			f.Errorf("%v; the data is right: %t; the report is\n%s", err, bytes.Equal(data.Bytes(), want), &report)
		}
		f.Log(&report)
	})
	f.run("intact", func(f fileCluster) {
		f.put("intact", []byte("data"))
		f.holds([]byte("data"), "--skip-bad-blocks", "vm", "intact")
	})
	f.run("qcow2 header", func(f fileCluster) {
		head := slices.Concat(qcow2Head(""), make([]byte, block))[:block]
		f.put("images/101/a.qcow2", head)
		f.corrupt(head[:32])
		images, err := f.here.Images(f.Context(), "vm", "101")
		if err != nil || len(images) != 1 || !strings.Contains(images[0].Damage, "bad block") {
			f.Errorf("the images are %+v, %v", images, err)
		}
	})
}
