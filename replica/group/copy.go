package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
)

// This file copies a running replica to another directory of the same node. It is a resync whose source
// is local (resync.go): the copy adopts the replica's table, and then alternates between applying the
// entries that the replica has applied meanwhile, and fetching a batch of missing extents.

// ErrNotCopyable means that a replica's objects do not match its table at the moment. The copy keeps what
// it has, and can continue later.
var ErrNotCopyable = errors.New("the replica has to catch up first")

// copyBatchBytes is the most that one step of a copy fetches.
const copyBatchBytes = 8 << 20

// Copy is a copy of a replica in progress. One goroutine at a time may use it.
type Copy struct {
	g          *Group
	to         *volume.Volume
	endChanges func()
	stop       func() // ends the copy's background work
	savedAt    time.Duration
}

// BeginCopy begins to copy this replica into an empty volume (volume.MakeEmpty). The Copy owns that volume,
// which is closed after an error.
func (g *Group) BeginCopy(ctx context.Context, to *volume.Volume) (*Copy, error) {
	end, err := to.BeginResync(ctx)
	if err != nil {
		end()
		return nil, errors.Join(err, to.Close())
	}
	var background sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	background.Go(func() { _ = to.RunBackground(ctx) }) // an error breaks the volume, so the next step returns it
	return &Copy{g: g, to: to, endChanges: sync.OnceFunc(end), stop: func() { cancel(); background.Wait() }, savedAt: g.opt.Clock()}, nil
}

// Step brings the copy up to the replica's last applied entry, and fetches a batch of extents within the
// resync rate. It returns about how many bytes are still missing. At 0 the copy is complete and synced.
func (c *Copy) Step(ctx context.Context) (missingBytes uint64, err error) {
	batchBytes, rate := uint64(copyBatchBytes), c.g.opt.ResyncBytesPerSecond
	if rate > 0 {
		batchBytes = min(batchBytes, uint64(rate/int64(time.Second/batchTime)))
	}
	began := c.g.opt.Clock()
	fetched, err := c.round(ctx, batchBytes)
	missingBytes, incomplete := c.to.Missing()
	if err != nil {
		return missingBytes, err
	}
	if incomplete {
		missingBytes = max(missingBytes, 1)
		err = c.g.opt.ResyncPace.waitSince(ctx, fetched, rate, c.g.opt.Clock()-began)
	}
	if now := c.g.opt.Clock(); err == nil && (!incomplete || now-c.savedAt >= saveEvery || c.to.WantsFlush()) {
		_, err = c.to.Checkpoint(ctx) // this bounds the dirty data
		c.savedAt = now
	}
	return missingBytes, err
}

// MissingBytes returns about how many bytes are still missing. Any goroutine may call it.
func (c *Copy) MissingBytes() uint64 {
	bytes, _ := c.to.Missing()
	return bytes
}

func (c *Copy) round(ctx context.Context, batchBytes uint64) (fetchedBytes uint64, err error) {
	if !c.g.tryBeginObjectRead() {
		return 0, ErrNotCopyable
	}
	defer c.g.endObjectRead()
	if unfinished, err := c.g.Volume.Unfinished(); err != nil {
		return 0, err
	} else if unfinished {
		return 0, ErrNotCopyable
	}
	if followed, err := c.followLog(ctx); err != nil {
		return 0, err
	} else if !followed {
		if err := c.adoptTable(ctx); err != nil {
			return 0, err
		}
	}
	for _, request := range c.to.PlanFetch(batchBytes) {
		answer, err := c.answer(ctx, request.Encode(nil))
		if err != nil {
			return 0, err
		}
		done, _, err := request.StoreChecked(answer)
		if err != nil {
			return 0, err
		}
		fetchedBytes += done
	}
	if c.to.Overflow() > 0 {
		return 0, volume.ErrNoSpace
	}
	return fetchedBytes, ctx.Err()
}

// followLog applies the entries that the replica has applied so far. It returns false if the copy needs a
// new table instead.
func (c *Copy) followLog(ctx context.Context) (followed bool, err error) {
	log := c.g.store.Group
	goal, term := c.g.sm.Applied()
	last, err := log.LastIndex()
	goal = min(goal, last) // a leader may apply entries before its own log has them
	// The same term at that index proves that all earlier entries are those that were applied.
	if logged, termErr := log.Term(goal); err != nil || termErr != nil || logged != term {
		return false, nil
	}
	for {
		applied, _ := c.to.Applied()
		if applied == 0 || applied >= goal {
			return applied > 0, nil
		}
		entries, err := log.Entries(applied+1, goal+1, entriesChunkBytes)
		if err != nil {
			return false, nil // they are compacted or damaged
		}
		upcoming := upcomingEntries{entries: entries}
		for _, e := range entries {
			upcoming.prefetch(c.to, e.GetIndex())
			if e.GetType() != raftpb.EntryNormal {
				return false, nil // the table has the new configuration
			}
			if err := errors.Join(ctx.Err(), c.to.ApplyFetched(e.GetIndex(), e.GetTerm(), e.GetData())); err != nil {
				return false, err
			}
		}
	}
}

func (c *Copy) adoptTable(ctx context.Context) error {
	frozen, err := c.g.Volume.FreezeTable()
	if err != nil {
		return err
	}
	table, err := c.to.ReceiveTable(&tableReader{table: frozen}, frozen.EncodedBytes())
	if err != nil {
		return err
	}
	return c.to.Adopt(ctx, table)
}

// tableReader is an io.Reader of an encoded table.
type tableReader struct {
	table *volume.FrozenTable
	off   int64
	rest  []byte
}

func (r *tableReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		if r.off == r.table.EncodedBytes() {
			return 0, io.EOF
		}
		r.rest = r.table.AppendRange(nil, r.off, tableChunkBytes)
		r.off += int64(len(r.rest))
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// answer reads the blocks of a request. A failing block that cannot be repaired now fails in the copy too,
// which repairs it later.
func (c *Copy) answer(ctx context.Context, request []byte) ([]byte, error) {
	var tried []volume.ExtentAt
	for {
		answer, err := c.g.Volume.AnswerPastBadBlocks(request, nil, tried)
		bad := badBlock(err)
		if bad == nil {
			return answer, err
		}
		if c.g.ctx.Err() == nil {
			_ = c.g.repairBlock(ctx, bad) // the next read shows the outcome
		}
		tried = append(tried, volume.ExtentOf(bad))
	}
}

// Finish completes the copy after Group.Stop. When it returns nil, the copy is durable, and can be opened
// with the replica's log in the place of the replica.
func (c *Copy) Finish(ctx context.Context) error {
	if c.g.Volume.HasIndirectWrites() {
		return ErrNotCopyable
	}
	goal, _ := c.g.sm.Applied()
	for {
		if _, err := c.round(ctx, copyBatchBytes); err != nil {
			return err
		}
		if applied, _ := c.to.Applied(); applied < goal {
			if err := c.adoptTable(ctx); err != nil {
				return err
			}
		}
		if _, incomplete := c.to.Missing(); !incomplete {
			break
		}
	}
	c.endChanges()
	if c.to.MarkConsistent(goal); !c.to.Consistent() {
		return fmt.Errorf("the copy of %s has not reached entry %d", c.g.Name, goal)
	}
	c.to.CopyNote(c.g.Volume)
	if _, err := c.to.Checkpoint(ctx); err != nil {
		return err
	}
	return c.to.FinishResync(ctx)
}

// Close closes the copy's volume. It may be called twice.
func (c *Copy) Close() error {
	c.stop()
	c.endChanges()
	return c.to.Close()
}
