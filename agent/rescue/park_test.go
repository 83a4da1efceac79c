package rescue

import (
	"bytes"
	"errors"
	"testing"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/wal"
)

// Goal: a rescue finds the entries that the node has moved out of its log while the replica was out of service.
func TestStore_ParkedLog(t *testing.T) {
	dir := makeDataDir(t, 2)
	log, err := wal.Open(disk.OS(dir).Sub(replica.LogDir), wal.Options{SegmentBytes: 1 << 20}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(log.Park(uint64(testVolume)), log.Close()); err != nil {
		t.Fatal(err)
	}
	if got := readAll(t, vm(t, openStore(t, dir, Options{})), "images/disk.img"); !bytes.Equal(got, content()) {
		t.Error("the image lacks the writes after its checkpoint")
	}
}
