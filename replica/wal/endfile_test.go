package wal

import (
	"testing"
	"testing/synctest"

	"trinas/replica/disk"
)

// Goal: the file "end" follows the log without any sync, also on ZFS and after it was removed.
func TestRecordEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		mem.SetZFSReplay(true)
		mem.OnOp(func(op, name string, _, _ int64) error {
			if op == "sync" && name == endName {
				t.Error("the file is synced")
			}
			return nil
		})
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		for index := uint64(1); index <= 4; index++ {
			if index == 3 {
				must(t, mem.FS().Remove(endName))
			}
			must(t, do(l, Append{Group: l.Group(1), Entries: entries(index, index, 1, 100)}))
			synctest.Wait()
			l.RecordEnd()
			synctest.Wait()
			if got, want := l.recordedEnd(), l.durableFrame.Load(); got != want || got == 0 {
				t.Errorf("the file names frame %d, want %d", got, want)
			}
		}
	})
}
