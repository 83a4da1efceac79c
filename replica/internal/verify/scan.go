package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// This file verifies the data. The leader names a batch of extents, and each replica scans them on its own
// disk (volume.Scan). An extent that was written meanwhile is compared by its checksums, at an entry in the
// log. Only an extent that is still in doubt is read again at an entry.

const (
	// scanTime is how long a replica works on a batch. It answers for the extents that it has read by then.
	scanTime = 2 * time.Second
	// scanTimeout allows for a low rate, for bad sectors, and for the scans of the pool's other volumes.
	scanTimeout = 5 * time.Minute
	// A batch doubles while all replicas finish it.
	firstBatchExtents = 4
	maxBatchExtents   = 512

	placeBytes      = 16
	scanResultBytes = 17
	flagDoubtful    = 1
	flagHasCRC      = 2

	// sumsTries bounds the comparisons of a busy extent's checksums. The first one may only load them.
	sumsTries = 3

	// minPacedBytes is the least that a VerifyRange entry counts towards the rate.
	minPacedBytes = 64 << 10
)

// errNoScan means that a node runs release 0.5.0 or older.
var errNoScan = errors.New("a replica cannot scan")

// stepData verifies the next extents. more reports that some remain.
func (p *pass) stepData(ctx context.Context, members []uint64) (more bool, err error) {
	planned := p.g.Volume.PlanScanUpTo(p.UpTo, p.position().extent(), p.batchExtents)
	planned = slices.DeleteFunc(planned, func(e volume.PlannedExtent) bool { return !p.Range.has(place{e.ID, e.Offset}) })
	if len(planned) == 0 {
		p.Done = p.Total
		return false, nil
	}
	extents := make([]volume.ExtentAt, len(planned))
	for i, e := range planned {
		extents[i] = e.ExtentAt
	}
	done, doubtful, err := p.scanBatch(ctx, members, extents)
	if errors.Is(err, errNoScan) {
		done, doubtful, err = 1, extents[:1], nil
	}
	if err == nil {
		err = p.compareByEntries(ctx, members, doubtful)
	}
	if err != nil {
		return false, err
	}
	for _, e := range planned[:done] {
		p.Done, p.File, p.Offset = min(p.Done+e.Bytes, p.Total), e.ID, e.Offset+volume.ExtentBytes
	}
	if p.batchExtents = done; done == len(planned) {
		p.batchExtents = min(2*done, maxBatchExtents)
	}
	return true, nil
}

// scanBatch returns how many of the extents all members have scanned, and which of those are in doubt.
func (p *pass) scanBatch(ctx context.Context, members []uint64, extents []volume.ExtentAt) (done int, doubtful []volume.ExtentAt, err error) {
	results, err := p.scanOnAll(ctx, members, extents)
	if err != nil {
		return 0, nil, err
	}
	pace := p.vf.Pace(p.g.Pool, 0)
	for i, copies := range results {
		v := judgeScans(copies)
		if v == extentBusy {
			if v, err = p.compareSums(ctx, members, extents[i]); err != nil {
				return 0, nil, err
			}
			if err := pace(ctx, minPacedBytes); err != nil {
				return 0, nil, err
			}
		}
		if v != extentEqual {
			doubtful = append(doubtful, extents[i])
		}
	}
	return len(results), doubtful, nil
}

// verdict is the outcome of comparing an extent without holding up writes.
type verdict int

const (
	extentInDoubt verdict = iota
	extentBusy            // all blocks have passed by their XXH3, but the digests are of different versions
	extentEqual
)

// judgeScans judges the replicas' results for one extent.
func judgeScans(copies []volume.ScanResult) verdict {
	some := func(is func(r volume.ScanResult) bool) bool { return slices.ContainsFunc(copies, is) }
	written := some(func(r volume.ScanResult) bool { return r.Version == 0 || r.Version != copies[0].Version })
	switch {
	case some(func(r volume.ScanResult) bool { return r.Doubtful || written && r.HasCRC }):
		return extentInDoubt
	case written:
		return extentBusy
	case some(func(r volume.ScanResult) bool { return r.Digest != copies[0].Digest }):
		return extentInDoubt
	}
	return extentEqual
}

// compareSums compares the checksums of a busy extent at an entry. The scan has shown that each replica's
// blocks match its own checksums, so equal checksums mean equal data.
func (p *pass) compareSums(ctx context.Context, members []uint64, at volume.ExtentAt) (verdict, error) {
	for range sumsTries {
		c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyRange, File: at.ID, Offset: at.Offset, Count: 0})
		if err != nil {
			return extentInDoubt, err
		}
		if v := c.judgeSums(); v != extentBusy {
			return v, nil
		}
	}
	return extentInDoubt, nil
}

// judgeSums returns extentBusy if a replica did not have the checksums in memory.
func (c *comparison) judgeSums() verdict {
	digests := slices.Collect(maps.Values(c.by))
	switch {
	case slices.ContainsFunc(digests, func(d volume.Digest) bool { return len(d.Parts) != 1 || d.Parts[0].Checksums != "" }):
		return extentInDoubt // release 0.6.0 has read the data instead
	case slices.ContainsFunc(digests, func(d volume.Digest) bool { return d.Parts[0].Sum == nil }):
		return extentBusy
	case c.agreeOn(0):
		return extentEqual
	}
	return extentInDoubt
}

// compareByEntries compares each extent at an entry of its own, reports it if it is damaged, and repairs it
// if requested. A write to that extent makes Apply wait until it is read.
func (p *pass) compareByEntries(ctx context.Context, members []uint64, extents []volume.ExtentAt) error {
	pace := p.vf.Pace(p.g.Pool, 0)
	for _, at := range extents {
		c, err := p.compare(ctx, members, &volume.Op{Kind: volume.VerifyRange, File: at.ID, Offset: at.Offset, Count: 1})
		if err != nil {
			return err
		}
		if err := p.check(ctx, members, c); err != nil {
			return err
		}
		bytes := uint64(0)
		for _, part := range c.layout().Parts {
			bytes += part.Bytes
		}
		if err := pace(ctx, int(max(bytes, minPacedBytes))); err != nil {
			return err
		}
	}
	return nil
}

// scanOnAll returns the members' results for each of the first extents, as far as all have come.
func (p *pass) scanOnAll(ctx context.Context, members []uint64, extents []volume.ExtentAt) (byExtent [][]volume.ScanResult, err error) {
	if slices.ContainsFunc(members, func(id uint64) bool { return p.peer(id).lacksScanOn == p.connection(id) }) {
		return nil, errNoScan
	}
	index := p.g.Applied()
	p.g.TellCommits() // so that the followers need not wait for a heartbeat
	byNode, errs := make([][]volume.ScanResult, len(members)), make([]error, len(members))
	var asking sync.WaitGroup
	for i, id := range members {
		asking.Go(func() { byNode[i], errs[i] = p.scanOn(ctx, id, index, extents) })
	}
	asking.Wait()
	done := len(extents)
	for i, id := range members {
		switch {
		case ctx.Err() != nil:
			return nil, errNotLeader
		case errors.Is(errs[i], remote.ErrUnknownPart):
			p.peer(id).lacksScanOn = p.connection(id)
			return nil, errNoScan
		case errs[i] != nil:
			return nil, p.failureOf(id, errs[i])
		}
		done = min(done, len(byNode[i]))
	}
	byExtent = make([][]volume.ScanResult, done)
	for _, results := range byNode {
		for i := range byExtent {
			byExtent[i] = append(byExtent[i], results[i])
		}
	}
	return byExtent, nil
}

// scanOn has one node scan extents, once it has applied the entry at index. It returns at least one result.
func (p *pass) scanOn(ctx context.Context, node, index uint64, extents []volume.ExtentAt) (results []volume.ScanResult, err error) {
	if node == p.vf.Self {
		return p.vf.scan(ctx, p.g, index, extents)
	}
	body := binary.LittleEndian.AppendUint64(nil, index)
	for _, at := range extents {
		body = appendPlace(body, at.ID, at.Offset)
	}
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	defer p.cancelIfSilent(node, cancel)()
	raw, err := p.vf.Net.Call(ctx, node, newCall(p.g.ID, callScan), body)
	if err != nil {
		return nil, err
	}
	if len(raw) == 0 || len(raw)%scanResultBytes != 0 {
		return nil, fmt.Errorf("it has answered with %d bytes", len(raw))
	}
	for b := range slices.Chunk(raw, scanResultBytes) {
		results = append(results, volume.ScanResult{Version: binary.LittleEndian.Uint64(b), Digest: binary.LittleEndian.Uint64(b[8:]),
			Doubtful: b[16]&flagDoubtful != 0, HasCRC: b[16]&flagHasCRC != 0})
	}
	return results, nil
}

// answerScan is the other side of scanOn.
func (vf *Verifier) answerScan(ctx context.Context, g *Replica, body, reply []byte) ([]byte, error) {
	word := binary.LittleEndian.Uint64
	if len(body) < 8+placeBytes || len(body) > 8+maxBatchExtents*placeBytes || (len(body)-8)%placeBytes != 0 {
		return nil, fmt.Errorf("a request to scan has %d bytes", len(body))
	}
	var extents []volume.ExtentAt
	for b := range slices.Chunk(body[8:], placeBytes) {
		extents = append(extents, volume.ExtentAt{ID: volume.FileID(word(b)), Offset: word(b[8:])})
	}
	results, err := vf.scan(ctx, g, word(body), extents)
	for _, r := range results {
		var flags byte
		if r.Doubtful {
			flags |= flagDoubtful
		}
		if r.HasCRC {
			flags |= flagHasCRC
		}
		reply = append(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(reply, r.Version), r.Digest), flags)
	}
	return reply, err
}

// scan scans extents of this node's replica, once that has applied the entry at index.
func (vf *Verifier) scan(ctx context.Context, g *Replica, index uint64, extents []volume.ExtentAt) ([]volume.ScanResult, error) {
	if err := awaitEntry(ctx, index, g.AwaitApplied); err != nil {
		return nil, err
	}
	turn := &vf.limiterOf(g.Pool).scanTurn
	if err := turn.take(ctx); err != nil {
		return nil, err
	}
	defer turn.release()
	results, err := g.Volume.Scan(ctx, extents, scanTime, vf.Pace(g.Pool, 0))
	if errors.Is(err, volume.ErrUnsettled) {
		return nil, errors.New("it is catching up")
	}
	if failure := g.Volume.Failure(); failure != nil && !errors.Is(failure, volume.ErrClosed) {
		g.Fail(failure) // an idle group would not notice
	}
	return results, err
}
