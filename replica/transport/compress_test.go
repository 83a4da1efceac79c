package transport

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/compress/s2"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"trinas/replica/internal/flow"
)

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// carriedTo returns the bytes that a lane to node 2 has carried in both directions.
func (n *node) carriedTo(l lane) int64 { return n.peer(2).links[l-1].conn.Load().wire.carried.Load() }

// startCongestedPair is startPair with connections that count as congested, as those of a fallback link do.
func startCongestedPair(t *testing.T, change ...func(*Options)) (one, two *node) {
	ca := newAuthority(t, 1)
	one, two = startNode(t, ca.identity(1), change...), startNode(t, ca.identity(2), change...)
	one.fallbacks.note(two.addr(), 1)
	two.fallbacks.note(two.addr(), 1)
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	return one, two
}

// Goal: on a congested link, entries and the calls of one image arrive unchanged in fewer bytes. Other calls,
// random data and the data of a node that has turned it off are sent as they are.
func TestCompression(t *testing.T) {
	text := bytes.Repeat([]byte("a line of some guest's log file\n"), 8<<10)
	marked := flow.With(t.Context(), flow.ID{Volume: 1, File: 2})
	for name, c := range map[string]struct {
		data           []byte
		ctx            context.Context
		off            bool
		entries, calls bool // are compressed
	}{
		"one image":      {text, marked, false, true, true},
		"several images": {text, t.Context(), false, true, false},
		"random":         {randomBytes(len(text)), marked, false, false, false},
		"off":            {text, marked, true, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			const rounds = 16
			one, two := startCongestedPair(t, func(o *Options) { o.NoCompression = c.off })
			if one.Congested(2) {
				t.Error("an unused link is congested")
			}
			for i := range rounds {
				m := appMessage(uint64(i+1), c.data)
				m.Raft.Entries = append(m.Raft.Entries, &raftpb.Entry{Data: []byte("small")}, &raftpb.Entry{Data: c.data[:8192]})
				one.Send(2, []Message{m})
				two.seen.await(t, "the message", func() bool { return len(two.seen.raft) > i && sameMessage(two.seen.raft[i], m) })
				if answer, err := one.Call(c.ctx, 2, c.data); err != nil || !bytes.Equal(answer, c.data) {
					t.Fatalf("the answer has %d bytes: %v", len(answer), err)
				}
			}
			if !one.Congested(2) {
				t.Error("the link is not reported as congested")
			}
			whole := int64(rounds * len(c.data))
			if entries, calls := one.carriedTo(bulkLane), one.carriedTo(callLane); (entries < whole/2) != c.entries || (calls < whole) != c.calls {
				t.Errorf("for %d bytes, the bulk lane has carried %d, and the call lane %d", whole, entries, calls)
			}
		})
	}
}

// Goal: equal data of two entries is not compressed together.
func TestCompressor_PayloadsAreIndependent(t *testing.T) {
	z := compressor{congested: 0xff}
	secret := append(randomBytes(4096), make([]byte, 4096)...)
	z.begin()
	first, second := z.pack(secret), z.pack(secret)
	if len(first) < 4096 || !bytes.Equal(first, second) {
		t.Errorf("the blocks have %d and %d bytes", len(first), len(second))
	}
}

func TestIsCongested(t *testing.T) {
	slow := unix.TCPInfo{Notsent_bytes: 1 << 20, Unacked: 100, Snd_mss: 1448, Snd_wnd: 1 << 20, Delivery_rate: 117e6}
	fast, idle, receiver := slow, slow, slow
	fast.Delivery_rate, idle.Notsent_bytes, receiver.Snd_wnd = 1170e6, 0, 100*1448
	if !isCongested(&slow) || isCongested(&fast) || isCongested(&idle) || isCongested(&receiver) {
		t.Error("only a slow link with a queue and a ready receiver is congested")
	}
}

// compressedFrame encodes a message whose entries have the given blocks as their data.
func compressedFrame(blocks ...[]byte) []byte {
	m := appMessage(1, nil)
	m.Raft.Entries = nil
	for _, block := range blocks {
		m.Raft.Entries = append(m.Raft.Entries, &raftpb.Entry{Data: block})
	}
	b := appendRaftHead(nil, m, planOf(m))
	for _, e := range m.Raft.Entries {
		b = append(appendEntryHead(b, e, e.Data), e.Data...)
	}
	return b
}

// Goal: a small frame cannot make the receiver allocate more than a frame may have.
func TestCompression_UnpackedSizeIsBounded(t *testing.T) {
	//lint:ignore SA1019 S2 is the format that released agents read.
	half := s2.Encode(nil, make([]byte, MaxFrameBytes/2))
	if m, size, err := decodeFrame(compressedFrame(half)); err != nil || len(m.Raft.Entries[0].Data) != MaxFrameBytes/2 || size < MaxFrameBytes/2 {
		t.Fatalf("a frame of %d bytes: %v", size, err)
	}
	huge := binary.AppendUvarint(nil, 1<<31)
	for name, frame := range map[string][]byte{
		"two halves": compressedFrame(half, half), "huge": compressedFrame(huge), "empty": compressedFrame([]byte{}), "cut": compressedFrame(half[:6]),
	} {
		if _, _, err := decodeFrame(frame); !errors.Is(err, errGarbage) {
			t.Errorf("%s: %v", name, err)
		}
	}
	call := append(appendCallHead(nil, kindRequest, 1, len(huge)), huge...)
	call[callFlagsOffset] = callIsCompressed
	if _, err := (&conn{in: bufio.NewReader(bytes.NewReader(call))}).readCallHead(); !errors.Is(err, errGarbage) {
		t.Errorf("a huge call: %v", err)
	}
}

// BenchmarkPackRandom shows what data that cannot be compressed costs on a congested link.
func BenchmarkPackRandom(b *testing.B) {
	z, payload := compressor{}, randomBytes(1<<20)
	b.SetBytes(int64(len(payload)))
	for b.Loop() {
		if z.pack(payload) != nil {
			b.Fatal("random data was compressed")
		}
	}
}
