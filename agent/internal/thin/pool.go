// Package thin limits a file system's free space to that of the LVM thin pools below it. statfs knows
// only the virtual size of a thin LV, and a write that finds the thin pool full breaks the file system.
//
// It must never change a thin pool, or hang with one. Floor 2.
package thin

import (
	"fmt"
	"strings"

	"trinas/replica/text"
)

const (
	// The margins are for all that refusing new blocks does not stop: other LVs, the log, the file
	// system's own metadata, and small writes that each take a whole chunk.
	dataMarginPercent     = 3
	leastDataMarginBytes  = 128 << 20
	mostDataMarginBytes   = 32 << 30
	metadataMarginPercent = 5

	// lastBytes of a margin count as free. A node accepts no new blocks with so little, but its log can
	// create a segment, and so record deletions. Its ballast may return nothing to a thin pool.
	lastBytes = 96 << 20

	nearFullPercent = 85
	// nearFullBytes is twice a node's reserve, so that a small pool gets its warning in time too.
	nearFullBytes = 512 << 20

	metadataBlockBytes = 4096
	// chunksPerMetadataBlock is the number of mappings in a half-full leaf of the pool's B-tree.
	chunksPerMetadataBlock = 126
)

// State says how urgently a thin pool needs attention.
type State int

// The states of a thin pool.
const (
	OK       State = iota
	Unknown        // there is no current status
	NearFull       // in its data or its metadata
	Full           // only a margin is left, or it cannot allocate at all
)

// Verdict describes a thin pool to an admin.
type Verdict struct {
	State    State
	Text, Do string
}

// pool is a thin pool with its last known status.
type pool struct {
	device string  // such as pve-data-tpool
	status *Status // nil if no query has succeeded yet
	err    error   // of the last query
}

// name returns VG/LV. LVM joins those with a hyphen, and doubles their own hyphens.
func (p pool) name() string {
	return strings.NewReplacer("--", "-", "-", "/").Replace(strings.TrimSuffix(p.device, poolSuffix))
}

// resource is a pool's data or metadata. Metadata is counted in the bytes of data that it can map.
type resource struct{ freeBytes, totalBytes, marginBytes uint64 }

// resources returns what remains after pendingBytes more are written.
func (s Status) resources(pendingBytes uint64) (data, metadata resource) {
	of := func(used, total, unitBytes uint64) resource {
		return resource{freeBytes: minus(minus(total, used)*unitBytes, pendingBytes), totalBytes: total * unitBytes}
	}
	data = of(s.UsedChunks, s.Chunks, s.ChunkBytes)
	data.marginBytes = min(max(data.totalBytes/100*dataMarginPercent, leastDataMarginBytes), mostDataMarginBytes)
	metadata = of(s.UsedMetadataBlocks, s.MetadataBlocks, chunksPerMetadataBlock*s.ChunkBytes)
	metadata.marginBytes = metadata.totalBytes / 100 * metadataMarginPercent
	return data, metadata
}

// usable returns the bytes that a file system may still take after pendingBytes. exhausted means that half
// of a margin is gone too.
func (s Status) usable(pendingBytes uint64) (bytes uint64, exhausted bool) {
	if s.ReadOnly || s.Damaged {
		return 0, true
	}
	data, metadata := s.resources(pendingBytes)
	return min(data.usableBytes(), metadata.usableBytes()), data.isExhausted() || metadata.isExhausted()
}

func minus(a, b uint64) uint64 { return a - min(a, b) }

func (r resource) usableBytes() uint64 {
	return max(minus(r.freeBytes, r.marginBytes), min(r.freeBytes/2, lastBytes))
}

func (r resource) isExhausted() bool { return r.freeBytes < r.marginBytes/2 }

func (r resource) usedPercent() uint64 {
	return (r.totalBytes - r.freeBytes) / max(r.totalBytes/100, 1)
}

func (r resource) state() State {
	switch {
	case r.freeBytes <= r.marginBytes:
		return Full
	case r.usedPercent() >= nearFullPercent, r.usableBytes() < nearFullBytes:
		return NearFull
	}
	return OK
}

// judge describes the pool below a file system.
func (p pool) judge(above Stack) Verdict {
	s, name := p.status, p.name()
	subject := fmt.Sprintf("the thin pool %s below %s", name, above.Dir)
	if p.err != nil {
		return Verdict{Unknown, fmt.Sprintf("the free space of %s is unknown: %v", subject, p.err),
			fmt.Sprintf("watch it as root with lvs %s, and see systemctl status trinas-data.service and journalctl -k", name)}
	}
	data, metadata := s.resources(0)
	if s.Damaged || s.ReadOnly && metadata.state() != Full {
		return Verdict{Full, subject + " is damaged or read-only",
			"see journalctl -k; to repair it, deactivate it with all its LVs, and run lvconvert --repair " + name}
	}
	v := Verdict{State: max(data.state(), metadata.state()), Text: fmt.Sprintf("%s has used %d %% of its %s, and %d %% of its metadata",
		subject, data.usedPercent(), text.Bytes(data.totalBytes), metadata.usedPercent())}
	if v.State == OK {
		return v
	}
	var commands []string // a quarter more ends the warning even for a full pool
	if metadata.state() != OK {
		commands = append(commands, fmt.Sprintf("lvextend --poolmetadatasize +%dM %s", s.MetadataBlocks*metadataBlockBytes/4>>20+1, name))
	}
	if data.state() != OK {
		commands = append(commands, fmt.Sprintf("lvextend -L +%dG %s", data.totalBytes/4>>30+1, name))
	}
	v.Do = "run " + strings.Join(commands, " and ") + " if vgs shows that much free space, or delete LVs or data in that thin pool"
	if advice := above.DiscardAdvice(); advice != "" {
		v.Do += "; to reclaim deleted data, " + advice
	}
	return v
}
