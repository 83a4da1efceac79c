package preflight

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"trinas/replica"
	"trinas/replica/disk"
)

// Goal: a newer checkpoint in a pool is a fault, and a pool without its disk is none.
func TestRun_Pools(t *testing.T) {
	c, pool := newNode(t, t.TempDir()), t.TempDir()
	node, err := replica.Open(replica.Options{Disk: disk.OS(c.DataDir), Listen: "127.0.0.1:0", SegmentBytes: 16 << 20, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	err = node.AddPool(t.Context(), "hdd", pool)
	node.Close()
	member, err2 := replica.Inspect(disk.OS(c.DataDir))
	must(t, err, err2)
	expect(t, "an empty pool", c, Member, "")

	header := append(binary.LittleEndian.AppendUint32([]byte("trinasCP"), 99), make([]byte, 16)...)
	header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, crc32.MakeTable(crc32.Castagnoli)))
	checkpoint := filepath.Join(pool, member.Pools[0].Dir, replica.VolumeDir(7), "checkpoint")
	must(t, os.MkdirAll(filepath.Dir(checkpoint), 0o700), os.WriteFile(checkpoint, header, 0o600))
	expect(t, "a newer checkpoint", c, Member, checkpoint+" has format 99")

	must(t, os.RemoveAll(pool))
	expect(t, "no disk", c, Member, "")
}

// Goal: a pool that hangs or is closed neither stops an upgrade, nor hides the fault of another.
func TestCheckPools_Unavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newer := errors.New("a newer format")
		check := func(dir string) error {
			if dir == "hangs" {
				<-t.Context().Done()
			}
			return map[string]error{"closed": fs.ErrPermission, "newer": newer}[dir]
		}
		pools := []replica.PoolPlace{{Path: "hangs"}, {Path: "closed"}, {Path: "newer"}}
		if without, with := checkPools(pools[:2], check), checkPools(pools, check); without != nil || with != newer {
			t.Errorf("without the newer pool: %v; with it: %v", without, with)
		}
	})
}
