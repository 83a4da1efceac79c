package replica

import (
	"bytes"
	"context"
	"testing"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

func TestVerifyRateFor(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for interval, wantMiB := range map[time.Duration]int64{week: 138, 0: 138, 4 * week: 34} {
		if got := VerifyRateFor(40<<40, interval) >> 20; got != wantMiB {
			t.Errorf("40 TiB every %s: %d MiB/s, want %d", interval, got, wantMiB)
		}
	}
}

// Goal: the rate follows the data, but only with the option. Method: a single node, and a
// configured rate at which one step takes days.
func TestVerify_RateFollowsData(t *testing.T) {
	for _, follows := range []bool{true, false} {
		opt := Options{Disk: disk.NewMem(1).FS(), Listen: "127.0.0.1:0", Advertise: "127.0.0.1:1", SegmentBytes: 4 << 20,
			VerifyBytesPerSecond: 1, VerifyRateFollowsData: follows, VerifyInterval: 4 * time.Second}
		if _, err := Init(opt, "office", "a"); err != nil {
			t.Fatal(err)
		}
		n, err := Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		fillVolume(t, n, "v", 3)
		_ = n.Verify(t.Context(), "v", VerifyRequest{}) // fails if a scheduled one has begun
		patience := 4 * time.Second
		if follows {
			patience = time.Minute
		}
		if got := verifiesWithin(t.Context(), n, 3<<20, patience); got != follows {
			t.Errorf("follows the data: %t; verified: %t", follows, got)
		}
	}
}

// fillVolume creates a volume with one file of the given size.
func fillVolume(t *testing.T, n *Node, name string, sizeMiB uint64) {
	t.Helper()
	v, err := n.CreateVolume(t.Context(), name, 1)
	if err != nil {
		t.Fatal(err)
	}
	do := func(op volume.Op) (res volume.Result) {
		if err := n.Do(t.Context(), v.ID, &op, &res); err != nil || res.Err != volume.OK {
			t.Fatal(err, res.Err)
		}
		return res
	}
	f := do(volume.Op{Kind: volume.Create, File: volume.RootID, Gen: 1, How: volume.Guarded, Name: "f"}).Obj.After
	data := bytes.Repeat([]byte{1}, 1<<20)
	for i := range sizeMiB {
		do(volume.Op{Kind: volume.Write, File: f.File, Gen: f.Gen, Offset: i << 20, Count: 1 << 20, Data: data})
	}
}

// verifiesWithin reports whether the node's only volume has the given bytes verified in time.
func verifiesWithin(ctx context.Context, n *Node, bytes uint64, patience time.Duration) bool {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if v := n.Status(ctx).Volumes[0].Verify; v != nil && v.State == VerifyDone && v.DoneBytes == bytes {
			return true
		}
	}
	return false
}
