package sim

import (
	"encoding/binary"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file has the changes between the kinds of block checksums in the mixed simulation.

// hasXXH3Format reports whether a node's checkpoint says that the replica may have XXH3 checksums.
func hasXXH3Format(fsys disk.FS, dir string) bool {
	b, _ := disk.ReadFile(fsys, dir+"/"+volume.CheckpointFile)
	return len(b) >= 12 && binary.LittleEndian.Uint32(b[8:]) > 4
}

func (m *mixed) usesXXH3(id uint64) bool {
	p, dir := m.replicaPool(id)
	return hasXXH3Format(p.disk.FS(), dir)
}

// prepareDowngrade has a node convert its checksums to CRCs. A restart then cancels that, perhaps before it
// has ended, and leaves the replica with both kinds.
func (m *mixed) prepareDowngrade(id uint64) {
	m.tell("node %d is prepared for release 0.5.0", id)
	for end := time.Now().Add(m.fault.duration("for", 0, 15*time.Second)); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		d, err := m.c.Node(id).PrepareDowngrade("0.5.0")
		if m.c.must(err); len(d.Obstacles) == 0 && d.WaitsFor == "" {
			if m.watch.reached(backToCRC); m.usesXXH3(id) {
				m.t.Errorf("node %d is ready for the downgrade, and its checkpoint is too new", id)
			}
			break
		}
	}
	m.outage(m.fault.duration("off", 0, time.Second), id)
}

// convertChecksums returns when all blocks have XXH3 checksums. A CRC would not reveal an older version.
func (m *mixed) convertChecksums() {
	for _, id := range nodesUpTo(m.dataNodes) {
		m.c.wait("the change to XXH3", func() bool { return m.usesXXH3(id) })
	}
	m.verify(1, true)
}
