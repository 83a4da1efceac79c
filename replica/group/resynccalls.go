package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// This file holds the calls of a resyncing replica to the leader.

// newCall begins a call to this group on another node.
func (g *Group) newCall(kind byte, words ...uint64) []byte {
	b := binary.LittleEndian.AppendUint64([]byte{kind}, g.ID)
	for _, word := range words {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return b
}

// callLeader sends a request to the leader and wraps every failure in errSource. The rate limit
// for fallback links applies even while commits are stalled, because starving corosync on such a
// link would get nodes fenced.
func (g *Group) callLeader(ctx context.Context, req []byte) ([]byte, error) {
	leader := g.view.Load().Leader
	if leader == 0 || leader == g.self {
		return nil, fmt.Errorf("%w: there is none", errSource)
	}
	calling, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	b, err := g.net.Call(calling, leader, req)
	if err == nil && g.host.OnFallback(leader) {
		err = g.opt.FallbackPace.Wait(ctx, len(b), g.opt.FallbackBytesPerSecond)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: node %d: %w", errSource, leader, err)
	}
	return b, nil
}

// fetchTable fetches and decodes the leader's table, at index least or later.
func (g *Group) fetchTable(least uint64) (*volume.ReceivedTable, error) {
	d := &tableDownload{group: g, least: least, leader: g.view.Load().Leader}
	if err := d.fetchChunk(); err != nil {
		return nil, err
	}
	return g.Volume.ReceiveTable(d, int64(d.total))
}

// tableDownload is an io.Reader of the leader's encoded table. It holds one chunk at a time.
type tableDownload struct {
	group         *Group
	least, leader uint64

	index, total uint64 // of the table, known after the first chunk
	received     uint64
	answer, rest []byte
}

func (d *tableDownload) Read(p []byte) (int, error) {
	if len(d.rest) == 0 {
		if d.received == d.total {
			return 0, io.EOF
		}
		if err := d.fetchNextChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(p, d.rest)
	d.rest = d.rest[n:]
	return n, nil
}

// fetchNextChunk retries for as long as the same leader may still have the table.
func (d *tableDownload) fetchNextChunk() error {
	g := d.group
	for deadline := g.opt.Clock() + tableKeep; ; {
		err := d.fetchChunk()
		leader := g.view.Load().Leader
		if err == nil || errors.Is(err, remote.ErrTableGone) || leader != 0 && leader != d.leader || g.opt.Clock() > deadline {
			return err
		}
		if g.resync.interrupted(err); !g.sleep(retryMost) {
			return err
		}
	}
}

func (d *tableDownload) fetchChunk() error {
	const headBytes = 16
	g := d.group
	b, err := g.callLeader(g.ctx, g.newCall(callTable, d.least, d.index, d.received))
	if err != nil {
		return err
	}
	if len(b) <= headBytes {
		return fmt.Errorf("%w: its answer is cut short", errSource)
	}
	index, total := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
	if d.received > 0 && (index != d.index || total != d.total) || total > math.MaxInt64-1 || d.received+uint64(len(b)-headBytes) > total {
		return fmt.Errorf("%w: the chunks of its table do not fit together", errSource)
	}
	if d.answer != nil {
		g.net.Free(d.answer)
	}
	d.index, d.total, d.answer, d.rest = index, total, b, b[headBytes:]
	d.received += uint64(len(d.rest))
	g.resync.receivesTable(d.received, total)
	return nil
}
