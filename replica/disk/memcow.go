package disk

// SetCopyOnWrite makes the disk behave like ZFS with compression. Every write needs free space, even an
// overwrite, which frees the old blocks afterwards. Creating a file needs free space too. Blocks of zeros
// take none.
func (m *Mem) SetCopyOnWrite(on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.copyOnWrite, m.used = on, 0
	m.root.eachBlock(func(b *memBlock) { m.used += m.cost(b) })
}

// Snapshot is a snapshot of the file system: the present blocks keep their space when they are overwritten or removed, until
// DestroySnapshots.
func (m *Mem) Snapshot() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shared == nil {
		m.shared = map[*memBlock]bool{}
	}
	m.root.eachBlock(func(b *memBlock) {
		if b != m.zeros {
			m.shared[b] = true
		}
	})
}

// DestroySnapshots frees the blocks that only snapshots hold.
func (m *Mem) DestroySnapshots() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shared, m.held = nil, 0
}

// cost is the space that a block takes in a file; nil is a hole.
func (m *Mem) cost(b *memBlock) int64 {
	if b == nil || m.copyOnWrite && b == m.zeros {
		return 0
	}
	return BlockBytes
}

// free accounts for a block that has left its file.
func (m *Mem) free(b *memBlock) {
	m.used -= m.cost(b)
	if m.shared[b] {
		delete(m.shared, b)
		m.held += BlockBytes
	}
}

func (n *node) eachBlock(do func(*memBlock)) {
	for _, e := range n.entries {
		e.eachBlock(do)
	}
	for _, b := range n.blocks {
		do(b)
	}
}
