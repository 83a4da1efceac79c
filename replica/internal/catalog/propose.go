package catalog

import (
	"context"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// A command whose answer is lost is sent again, so the log may have it twice. The second entry then
// fails because the first has taken effect: the new volume exists, or the deleted one does not. The
// proposer applies both entries, and so can report the outcome of the first.

// Propose proposes a command to the cluster log, and returns once this node has applied it. If the
// command was applied more than once, it returns the first success. It misses a success that this
// node has received only as part of a snapshot.
func (c *Catalog) Propose(ctx context.Context, command cluster.Command) (index uint64, errno volume.Errno, err error) {
	command.Time = time.Now().UnixNano() // also distinguishes commands that are otherwise equal
	entry, err := command.Encode()
	if err != nil {
		return 0, 0, err
	}
	c.proposals.begin(entry)
	index, errno, err = c.log.Commit(ctx, entry)
	if succeeded := c.proposals.end(entry); succeeded != 0 {
		return succeeded, volume.OK, nil
	}
	return index, errno, err
}

// Apply applies an entry of the cluster log, and notes the success of this node's own commands.
func (c *Catalog) Apply(index, term uint64, entry []byte) (volume.Result, error) {
	result, err := c.Machine.Apply(index, term, entry)
	if err == nil && result.Err == volume.OK {
		c.proposals.noteSuccess(entry, index)
	}
	return result, err
}

// proposals tracks the commands that this node is waiting for.
type proposals struct {
	mu        sync.Mutex
	succeeded map[string]uint64 // by entry: the index of its first success, or 0
}

func (p *proposals) begin(entry []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.succeeded == nil {
		p.succeeded = map[string]uint64{}
	}
	p.succeeded[string(entry)] = 0
}

func (p *proposals) noteSuccess(entry []byte, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if first, awaited := p.succeeded[string(entry)]; awaited && first == 0 {
		p.succeeded[string(entry)] = index
	}
}

// end forgets an entry, and returns the index of its first success, or 0.
func (p *proposals) end(entry []byte) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	index := p.succeeded[string(entry)]
	delete(p.succeeded, string(entry))
	return index
}
