package disk

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// Mem is an in-memory disk that can crash, fail, stall, fill up and have unreadable sectors. It tracks the
// durability of each block of BlockBytes, each file size and each directory entry. It guarantees no more than
// FS and File do: each unsynced block may be lost or may survive. Only written blocks take memory. It is safe
// for concurrent use.
type Mem struct {
	mu      sync.Mutex // guards the fields below and every node; never held while the hook runs
	rng     *rand.Rand
	epoch   uint64 // counts crashes; handles of an earlier epoch are dead
	root    *node
	pending []dirOp // changes of directories that are not durable, in order
	hook    func(op, name string, off, n int64) error
	limit   int64     // bytes; 0: no limit
	used    int64     // bytes of blocks that files in the tree hold
	inodes  int64     // the limit for files and directories; 0: none
	named   int64     // files and directories in the tree
	handles int64     // the limit for open files; 0: none
	open    int64     // files that the run has open
	zeros   *memBlock // the one block that all preallocated ones share; never written to
	sector  int       // the unit that a crash keeps or loses; it divides BlockBytes
	device  uint64    // Space.Device

	stall chan struct{} // closed when the stall ends; nil: the disk is not stalled

	zfsReplay   bool
	copyOnWrite bool
	shared      map[*memBlock]bool // blocks that both a file and a snapshot hold
	held        int64              // bytes of blocks that only snapshots hold
}

type memBlock [BlockBytes]byte

// node is a file or a directory. "now" is the state that the running system sees. "durable" is the state
// after the worst possible crash.
type node struct {
	dir         bool
	entries     map[string]*node // dir: now
	durable     map[string]*node // dir: durable
	size        int64            // file: now
	durableSize int64
	blocks      map[int64]*memBlock // file: now, by number; missing: a hole
	lost        map[int64]*memBlock // durable content of every block changed since; nil: a hole
	unreadable  map[int64]bool      // blocks that cannot be read
	rewritten   map[int64]bool      // blocks in lost whose durable content cannot be read
	intents     *intentLog          // nil unless it was opened with SetZFSReplay
	unlinked    bool                // no name leads to it: its blocks are not counted in used
}

// dirOp is an atomic change of directory entries. A creation has no from, and a removal has no to.
type dirOp struct {
	node             *node
	fromDir, toDir   *node
	fromName, toName string
}

// NewMem returns an empty disk. The seed decides what each crash loses.
func NewMem(seed uint64) *Mem {
	return &Mem{
		rng:   rand.New(rand.NewPCG(seed, 0)),
		root:  newNode(true),
		named: 1,
		zeros: new(memBlock), sector: BlockBytes, device: seed,
	}
}

func newNode(dir bool) *node {
	if dir {
		return &node{dir: true, entries: map[string]*node{}, durable: map[string]*node{}}
	}
	return &node{blocks: map[int64]*memBlock{}, lost: map[int64]*memBlock{}}
}

// FS returns the disk's tree for one run of a program. After Crash, it and its open files return errors that
// match syscall.EIO, so that the goroutines of the crashed run cannot touch the disk. Call FS again for the
// next run.
func (m *Mem) FS() FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &memFS{m: m, epoch: m.epoch, dir: "."}
}

// OnOp sets the hook that every operation calls first (nil: none). An error that it returns is
// the operation's result, and nothing is done; it may sleep, and it may call Crash. name is the
// path from the disk's root that the file was opened by; off and n are bytes (0 where they mean
// nothing). Operations: open, create, stat, list, mkdir, rename, remove, removeall, syncdir,
// space; read, prefetch, write, truncate, punch, punchend (at the file's end), preallocate, writeback, drop, sync, writesync. WriteSync calls
// it twice: "writesync" before anything is written, "sync" when all is written and nothing is
// durable. WriteDirect calls it with "writedirect", and then with "write". ReadStored calls it with
// "readstored", and then with "read".
func (m *Mem) OnOp(hook func(op, name string, off, n int64) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hook = hook
}

// SetSpace sets the disk's size. Writes beyond it fail with ENOSPC. 0 means no limit.
func (m *Mem) SetSpace(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.limit = bytes
}

// FillUp sets the disk's size to its used space.
func (m *Mem) FillUp() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.limit = m.used + m.held
}

// SetFiles limits the number of files and directories. Creating more fails with ENOSPC. 0 means no limit.
func (m *Mem) SetFiles(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inodes = n
}

// SetHandles limits the number of open files. Opening more fails with EMFILE. 0 means no limit.
func (m *Mem) SetHandles(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handles = n
}

// SetSectorBytes makes crashes tear blocks: each part of n bytes, from 512 to BlockBytes, survives or is lost
// on its own. A disk with 512-byte sectors may do that. The default is BlockBytes, which the packages above
// rely on, though they should do so as little as possible.
func (m *Mem) SetSectorBytes(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sector = n
}

// Crash simulates a power cut. Each unsynced block, file size and directory change survives or is lost at
// random. A rename is atomic. A change of a directory entry never survives without the earlier changes of
// that entry.
func (m *Mem) Crash() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.epoch++
	m.resume()
	keep := m.rng.Float64() // the share that survives; the extremes are useful, so they are frequent
	switch m.rng.IntN(4) {
	case 0:
		keep = 0
	case 1:
		keep = 1
	}
	survives := func() bool { return m.rng.Float64() < keep }

	dropped := map[*node]bool{}
	for _, op := range m.pending {
		if dropped[op.node] || !survives() {
			dropped[op.node] = true
			continue
		}
		op.apply()
	}
	m.pending = nil
	m.used, m.named, m.open = 0, 0, 0
	m.root.crash(m, survives)
}

// Kill simulates the end of a process: nothing is lost, and nothing becomes durable. As after Crash, the
// goroutines of the old run get errors.
func (m *Mem) Kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.epoch++
	m.resume()
	m.open = 0
}

// crash resets n and everything below it to the durable state, plus the changes that survive.
func (n *node) crash(m *Mem, survives func() bool) {
	m.named++
	n.unlinked = false
	if n.dir {
		n.entries = maps.Clone(n.durable)
		for _, name := range slices.Sorted(maps.Keys(n.entries)) { // sorted, so that the seed alone decides
			n.entries[name].crash(m, survives)
		}
		return
	}
	for _, b := range slices.Sorted(maps.Keys(n.lost)) {
		if !n.rewritten[b] {
			n.setBlock(b, m.torn(n.lost[b], n.blocks[b], survives))
		} else if !survives() {
			n.setBlock(b, n.lost[b])
			n.unreadable[b] = true
		}
	}
	if n.size != n.durableSize && !survives() {
		n.size = n.durableSize
	}
	for b := range n.blocks {
		if b*BlockBytes >= n.size {
			delete(n.blocks, b)
		}
	}
	maps.DeleteFunc(n.unreadable, func(b int64, _ bool) bool { return b*BlockBytes >= n.size })
	n.zeroTail()
	n.intents.replay(n)
	n.durableSize = n.size
	clear(n.lost)
	clear(n.rewritten)
	n.eachBlock(func(b *memBlock) { m.used += m.cost(b) })
}

// torn returns a block after a crash: the durable content, the new one, or sectors of both.
func (m *Mem) torn(durable, now *memBlock, survives func() bool) *memBlock {
	if m.sector == BlockBytes {
		if survives() {
			return now
		}
		return durable
	}
	mixed := new(memBlock)
	for at := 0; at < BlockBytes; at += m.sector {
		from := durable
		if survives() {
			from = now
		}
		if from != nil {
			copy(mixed[at:at+m.sector], from[at:])
		}
	}
	return mixed
}

// apply makes a change of directories durable.
func (op dirOp) apply() {
	if op.fromDir != nil && op.fromDir.durable[op.fromName] == op.node {
		delete(op.fromDir.durable, op.fromName)
	}
	if op.toDir != nil {
		op.toDir.durable[op.toName] = op.node
	}
}

// syncDir makes the changes of dir durable, in order. After a rename between two directories it makes all
// changes durable, as a journal would.
func (m *Mem) syncDir(dir *node) {
	all := slices.ContainsFunc(m.pending, func(op dirOp) bool {
		return op.fromDir != nil && op.toDir != nil && op.fromDir != op.toDir &&
			(op.fromDir == dir || op.toDir == dir)
	})
	m.pending = slices.DeleteFunc(m.pending, func(op dirOp) bool {
		if all || op.fromDir == dir || op.toDir == dir {
			op.apply()
			return true
		}
		return false
	})
}

// find walks to name from the root.
func (m *Mem) find(name string) (*node, error) {
	n := m.root
	if name == "." {
		return n, nil
	}
	for part := range strings.SplitSeq(name, "/") {
		if !n.dir {
			return nil, syscall.ENOTDIR
		}
		if n = n.entries[part]; n == nil {
			return nil, syscall.ENOENT
		}
	}
	return n, nil
}

// unlink subtracts a node that has lost its name from the used space.
func (m *Mem) unlink(n *node) {
	if !n.unlinked {
		n.unlinked = true
		m.named--
		n.eachBlock(m.free)
	}
}

// fits reports whether the disk has space for that many more blocks in n.
func (m *Mem) fits(n *node, blocks int64) bool {
	return n.unlinked || m.limit == 0 || m.used+m.held+blocks*BlockBytes <= m.limit
}

// setBlock replaces a block, and does not keep the old content. nil is a hole.
func (n *node) setBlock(b int64, content *memBlock) {
	if content == nil {
		delete(n.blocks, b)
	} else {
		n.blocks[b] = content
	}
}

// replace replaces a block, and keeps the durable content for a crash. nil is a hole.
func (m *Mem) replace(n *node, b int64, content *memBlock) {
	old := n.blocks[b]
	if _, changed := n.lost[b]; !changed {
		n.lost[b] = old
	}
	if !n.unlinked {
		m.free(old)
		m.used += m.cost(content)
	}
	n.setBlock(b, content)
}

// writable returns block b for writing. It first copies a block that is durable or shared.
func (m *Mem) writable(n *node, b int64) *memBlock {
	old := n.blocks[b]
	if _, changed := n.lost[b]; changed && old != nil && old != m.zeros && !m.shared[old] {
		return old
	}
	own := new(memBlock)
	if old != nil {
		*own = *old
	}
	m.replace(n, b, own)
	return own
}

// zeroTail clears the last block beyond the file's end, so that the file reads as zeros there if it grows.
func (n *node) zeroTail() {
	b, in := n.size/BlockBytes, n.size%BlockBytes
	if old := n.blocks[b]; in > 0 && old != nil {
		own := *old
		clear(own[in:])
		n.blocks[b] = &own
	}
}
