package nbd

import (
	"context"
	"io"
	"testing"
	"time"
)

// instant is a backend that returns immediately, so that a benchmark measures only the server.
type instant struct{}

func (instant) Exports(context.Context) ([]string, error)                 { return nil, nil }
func (instant) Info(context.Context, string) (Info, error)                { return Info{Size: 1 << 30}, nil }
func (instant) Close() error                                              { return nil }
func (instant) Flush(context.Context) error                               { return nil }
func (instant) Read(context.Context, int64, []byte) error                 { return nil }
func (instant) Write(context.Context, int64, []byte, []byte, Flags) error { return nil }
func (instant) Zero(context.Context, int64, int64, Flags) error           { return nil }
func (instant) Status(context.Context, int64, int64, *Extents) error      { return nil }
func (instant) Open(context.Context, string) (Export, Info, error) {
	return instant{}, Info{Size: 1 << 30}, nil
}

// roundTrips sends requests in batches of depth, which keeps the client's own cost low.
func roundTrips(b *testing.B, depth int, kind uint16, length int) {
	c := serve(b, instant{}, Options{}).dial(b)
	_ = c.nc.SetDeadline(time.Time{})
	c.open("", true)
	many, reply := []byte(nil), simpleBytes
	for i := range depth {
		many = append(many, request28(kind, 0, uint64(i), 0, length)...)
		if kind == cmdWrite {
			many = append(many, make([]byte, length)...)
		}
	}
	if kind == cmdRead {
		reply = dataBytes + length
	}
	replies := make([]byte, depth*reply)
	b.SetBytes(int64(length))
	b.ReportAllocs()
	b.ResetTimer()
	for i := 0; i < b.N; i += depth {
		if _, err := c.nc.Write(many); err != nil {
			b.Fatal(err)
		}
		if _, err := io.ReadFull(c.nc, replies); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkServe(b *testing.B) {
	b.Run("flush/1", func(b *testing.B) { roundTrips(b, 1, cmdFlush, 0) })
	b.Run("read4k/1", func(b *testing.B) { roundTrips(b, 1, cmdRead, 4096) })
	b.Run("write4k/1", func(b *testing.B) { roundTrips(b, 1, cmdWrite, 4096) })
	b.Run("read4k/16", func(b *testing.B) { roundTrips(b, 16, cmdRead, 4096) })
	b.Run("write4k/16", func(b *testing.B) { roundTrips(b, 16, cmdWrite, 4096) })
	b.Run("read1m/4", func(b *testing.B) { roundTrips(b, 4, cmdRead, 1<<20) })
	b.Run("write1m/4", func(b *testing.B) { roundTrips(b, 4, cmdWrite, 1<<20) })
}

// Goal: a 4 KiB read or write needs at most one allocation.
func TestAllocations(t *testing.T) {
	for name, kind := range map[string]uint16{"read": cmdRead, "write": cmdWrite} {
		if n := testing.Benchmark(func(b *testing.B) { roundTrips(b, 1, kind, 4096) }).AllocsPerOp(); n > 1 {
			t.Errorf("%s: %d allocations", name, n)
		}
	}
}
