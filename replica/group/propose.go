package group

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// proposeBatch passes the batch to Raft, in as few messages as possible. Each causes one append and
// one broadcast. The appends of staged writes are short, so they reach the log and the network together.
func (g *Group) proposeBatch() {
	g.batch = slices.DeleteFunc(g.batch, g.comesTooLate)
	if len(g.batch) == 0 || g.Leads() && g.delaysBatch() {
		return
	}
	wakesLog := false
	for len(g.batch) > 0 {
		n, bytes := 1, len(g.batch[0].data)
		for ; n < len(g.batch) && bytes+len(g.batch[n].data) <= maxMsgBytes; n++ {
			bytes += len(g.batch[n].data)
		}
		if g.Leads() && g.stepProposals(g.batch[:n], bytes) == nil {
			g.accepted = append(g.accepted, g.batch[:n]...)
		} else {
			for _, p := range g.batch[:n] {
				p.fail(ErrNotPrimary)
			}
		}
		g.moreProposals = n < len(g.batch) && g.batch[n-1].staged
		g.batch, wakesLog = slices.Delete(g.batch, 0, n), wakesLog || g.moreProposals
		// The accepted entries now have their indexes. Process them before another MsgProp, so that
		// the last entries of the next Ready are exactly these proposals.
		g.processReady()
	}
	if wakesLog { // the last message may have caused no append
		g.wal.Wake()
	}
}

// stepProposals passes proposals with that many bytes of data to Raft, as one message.
func (g *Group) stepProposals(ps []*proposal, bytes int) error {
	withhold, normal := g.mayWithholdData(int64(bytes)), raftpb.EntryNormal
	entries, boxes := make([]*raftpb.Entry, len(ps)), make([]raftpb.Entry, len(ps))
	for i, p := range ps {
		entries[i], boxes[i].Type = &boxes[i], &normal
		if !withhold {
			boxes[i].Data = p.data
		}
	}
	err := g.raft.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: &g.self, Entries: entries})
	g.uncounted.pending = withhold && err == nil
	return err
}

// comesTooLate reports whether p is restricted to an earlier leadership or its proposer has given up,
// and fails it if so. A client that has given up may have sent a newer write, which p must not follow.
func (g *Group) comesTooLate(p *proposal) bool {
	late := p.only != nil && p.only != g.view.Load() || isClosed(p.cancelled)
	if late {
		p.fail(ErrNotSent)
	}
	return late
}
