package drive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
	"trinas/test/seeds"
)

// Goal: reads, writes, zeros and discards of all sizes leave what a disk would hold, also in a file that ends within a sector, and whole blocks that were
// discarded take no space. Method: random requests, and the same in memory.
func TestDisk_Random(t *testing.T) {
	const size = 1<<20 - 100
	n := &node{shared: newShared(t), number: 1}
	file := n.image("disk", size)
	n.activate(file)
	d, info := connect(t, New(n, Options{})).open(t, "vms/disk")
	if info.MinBlock != 1 || info.Size != 1<<20 {
		t.Fatalf("info: %+v", info)
	}
	r := rand.New(rand.NewPCG(seeds.First(t), 0))
	want := make([]byte, size)
	for range 2000 {
		offset := r.IntN(size)
		length := 1 + r.IntN(min(size-offset, 1<<(4+r.IntN(16))))
		if r.IntN(2) == 0 && offset+length > 8192 {
			offset = offset / 4096 * 4096
		}
		part := want[offset : offset+length]
		var err error
		switch r.IntN(4) {
		case 0:
			buffer := make([]byte, nbd.Headroom+length)
			p := buffer[nbd.Headroom:]
			for i := range p {
				p[i] = byte(1 + r.IntN(255))
			}
			copy(part, p)
			err = d.Write(t.Context(), int64(offset), p, buffer, 0)
		case 1:
			clear(part)
			err = d.Zero(t.Context(), int64(offset), int64(length), nbd.Flags(r.IntN(2))*nbd.KeepFull)
		case 2:
			err = d.Zero(t.Context(), int64(offset), int64(length), nbd.Trim)
			from, to := (offset+4095)/4096*4096, (offset+length)/4096*4096
			if from < to {
				clear(want[from:to])
			}
		case 3:
			got := bytes.Repeat([]byte{0xee}, length)
			if err = d.Read(t.Context(), int64(offset), got); !bytes.Equal(got, part) {
				t.Fatalf("read of %d bytes at %d differs", length, offset)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := n.content(file); !bytes.Equal(got, want) {
		t.Error("the file holds something else")
	}
	if err := d.Zero(t.Context(), 0, size, nbd.Trim); err != nil {
		t.Fatal(err)
	}
	if used := n.must(volume.Op{Kind: volume.GetAttr, File: file.File, Gen: file.Gen}).UsedBytes; used > 4096 {
		t.Errorf("%d bytes are used by nothing", used)
	}
}

// Goal: what the volume says of an operation reaches the client as what it is: an error, none, or silence.
func TestDisk_Outcomes(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	d, _ := connect(t, New(n, Options{})).open(t, "vms/disk")
	for _, tt := range []struct {
		err  error
		want error
	}{{replica.ErrNoVolume, replica.ErrNoVolume}, {errors.New("a defect"), nbd.ErrNoReply}, {context.Canceled, nbd.ErrNoReply}} {
		n.before = func(context.Context, *volume.Op) error { return tt.err }
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		if err := d.Write(ctx, 0, make([]byte, 512), nil, 0); !errors.Is(err, tt.want) {
			t.Errorf("%v: %v", tt.err, err)
		}
		cancel()
	}
}

// Goal: a map of more pieces than fit into an answer, of the volume or over NBD, is whole. Method: libnbd asks for it.
func TestDisk_Map(t *testing.T) {
	if _, err := exec.LookPath("nbdinfo"); err != nil {
		need.Missing(t, "nbdinfo, of libnbd-bin, is not installed")
	}
	n := &node{shared: newShared(t), number: 1}
	const pieces = 5000
	file := n.image("disk", 2*4096*pieces)
	for i := range uint64(pieces) {
		n.must(volume.Op{Kind: volume.Write, File: file.File, Gen: file.Gen, Offset: 8192 * i, Data: bytes.Repeat([]byte{1}, 4096)})
	}
	s := New(n, Options{})
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	s.Serve(l)
	defer s.Shutdown(t.Context())
	out, err := exec.Command("nbdinfo", "--map", "nbd+unix:///vms/disk?socket="+l.Addr().String()).CombinedOutput()
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err != nil || len(lines) != 2*pieces {
		t.Fatalf("%v: %d lines, the first: %s", err, len(lines), lines[0])
	}
	for i, line := range lines {
		kind := []string{"0 data", "3 hole,zero"}[i%2]
		if got := strings.Join(strings.Fields(line), " "); got != fmt.Sprintf("%d 4096 %s", 4096*i, kind) {
			t.Fatalf("line %d: %s", i, got)
		}
	}
}

// idle answers at once, and does nothing.
type idle struct{ *node }

func (idle) Do(context.Context, volume.ID, *volume.Op, *volume.Result) error { return nil }

// Goal: small requests allocate nothing here.
func TestDisk_Allocations(t *testing.T) {
	need.LongRun(t) // make race runs the short tests, and its sync.Pool drops a quarter of all objects
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	d, _ := connect(t, New(n, Options{})).open(t, "vms/disk")
	d.server.node = idle{n}
	buffer := make([]byte, nbd.Headroom+4096)
	if count := testing.AllocsPerRun(100, func() {
		_ = d.Write(t.Context(), 0, buffer[nbd.Headroom:], buffer, 0)
		_ = d.Read(t.Context(), 0, buffer[nbd.Headroom:])
	}); count > 0 {
		t.Errorf("a write and a read allocate %v times", count)
	}
}

// Goal: zeros that have to be written are refused as fast ones, and nothing is changed then.
func TestDisk_FastZero(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	d, _ := connect(t, New(n, Options{})).open(t, "vms/disk")
	if err := d.Write(t.Context(), 0, bytes.Repeat([]byte{1}, 1<<20), nil, 0); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		offset, length int64
		how            nbd.Flags
		want           error
	}{{0, 512, 0, syscall.ENOTSUP}, {512, 8192, 0, syscall.ENOTSUP}, {0, 4096, nbd.KeepFull, syscall.ENOTSUP}, {0, 4096, 0, nil}, {4096, 128 << 10, nbd.KeepFull, nil}} {
		before := n.index
		if err := d.Zero(t.Context(), tt.offset, tt.length, tt.how|nbd.Fast); !errors.Is(err, tt.want) || (n.index == before) != (err != nil) {
			t.Errorf("%+v: %v, %d entries", tt, err, n.index-before)
		}
	}
}

// Goal: a discard costs entries only where there is data, and a question about a range is answered about no more.
func TestDisk_CostsByData(t *testing.T) {
	const gib = 1 << 30
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 3*gib))
	d, _ := connect(t, New(n, Options{})).open(t, "vms/disk")
	for _, at := range []int64{0, 1 << 20, 2 << 20, 2 * gib} {
		if err := d.Write(t.Context(), at, bytes.Repeat([]byte{1}, 1<<20), nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	if runs, whole, err := d.readMap(t.Context(), 4096, 8192); err != nil || !whole || !slices.Equal(runs, []volume.Run{{Offset: 4096, End: 8192}}) {
		t.Errorf("the map of one block: %v, %v, %v", runs, whole, err)
	}
	for _, want := range []uint64{2, 0} {
		before := n.index
		if err := d.Zero(t.Context(), 0, 3*gib, nbd.Trim); err != nil || n.index-before != want {
			t.Errorf("a discard of all: %v, %d entries, want %d", err, n.index-before, want)
		}
	}
	if runs, _, err := d.readMap(t.Context(), 0, 3*gib); err != nil || len(runs) > 0 {
		t.Errorf("left are %v, %v", runs, err)
	}
}
