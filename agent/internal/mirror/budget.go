package mirror

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/problem"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file bounds what a source can take from the mirror's site.

const (
	// minFreePercent is above the share at which a volume of any release deletes its trash and restore points.
	// So a source cannot push those out.
	minFreePercent = replica.LowSpacePercent + 1

	// maxCopiedDisks bounds the disks in all copies of one mirror. Each is a file on every replica.
	maxCopiedDisks = 1 << 16

	// Copies stop at tablePercent of the memory for tables, and those of a handover at finalTablePercent.
	// A takeover needs the rest for its clones.
	tablePercent      = 70
	finalTablePercent = 85

	// nearLimitPercent of a mirror's maximum of guests or disks is a health problem.
	nearLimitPercent = 80

	neighboursEvery = 10 * time.Second
)

// hasFree reports whether more than that share of a volume's space is free, after some more bytes.
func hasFree(space volume.Space, percent, bytes uint64) bool {
	return space.FreeBytes > space.TotalBytes/100*percent+bytes
}

// neighbours caches the cluster's volumes.
type neighbours struct {
	mu     sync.Mutex
	listed time.Time
	all    []replica.VolumeStatus
}

// largerNeighbours returns the volumes in service that share a node with one, and use more space. They would
// be short of space before it.
func (p *puller) largerNeighbours(id volume.ID) []replica.VolumeStatus {
	n := &p.neighbours
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listed.IsZero() || time.Since(n.listed) >= neighboursEvery {
		n.listed, n.all = time.Now(), p.Node.Known().Volumes
	}
	var own replica.VolumeStatus
	if at := slices.IndexFunc(n.all, func(v replica.VolumeStatus) bool { return v.ID == id }); at >= 0 {
		own = n.all[at]
	}
	return slices.DeleteFunc(slices.Clone(n.all), func(v replica.VolumeStatus) bool {
		shares := slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool {
			return slices.ContainsFunc(own.Replicas, func(o replica.ReplicaStatus) bool { return o.Node == r.Node })
		})
		return !shares || v.Primary == "" || v.UsedBytes <= own.UsedBytes
	})
}

// checkSpace refuses more data in a volume when the site lacks space or memory for it.
func (t *transfer) checkSpace(ctx context.Context, in store.Volume) error {
	percent := int64(tablePercent)
	if t.final {
		percent = finalTablePercent
	}
	if limit := t.service.TableBytes; limit > 0 && t.Node.TableMemory() > limit/100*percent {
		return fmt.Errorf("the metadata on %s takes over %d %% of its %s of memory: raise memory.tables there, or keep fewer copies (trinas mirror set --keep)",
			t.Node.Name(), percent, text.Bytes(uint64(limit)))
	}
	for _, v := range slices.Concat([]replica.VolumeStatus{{ID: in.ID, Name: in.Name}}, t.largerNeighbours(in.ID)) {
		limited, cancel := context.WithTimeout(ctx, requestLimit)
		space, err := store.Volume{Client: t.Client, ID: v.ID, Name: v.Name}.Space(limited)
		if cancel(); err != nil {
			return fmt.Errorf("read the free space of volume %s: %w", v.Name, err)
		}
		atQuota := v.QuotaBytes > 0 && space.TotalBytes+volume.MaxIOBytes >= v.QuotaBytes // the mirror takes nothing from it then
		if !atQuota && !hasFree(space, minFreePercent, uint64(t.writing.Load())) {
			return fmt.Errorf("volume %s has at most %d %% free space: add space, or keep fewer copies (trinas mirror set --keep)", v.Name, minFreePercent)
		}
	}
	return nil
}

// checkDisks refuses a further copy when the mirror has its maximum of disks, except for a handover.
func (t *transfer) checkDisks() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if disks := t.copiedDisks(); disks >= t.service.maxDisks && !t.final {
		return fmt.Errorf("the mirror's copies have %d disks in all, which is the maximum: keep fewer (trinas mirror set --keep), or remove those of some guests", disks)
	}
	return nil
}

// copiedDisks counts the disks in all copies. It needs mu.
func (p *puller) copiedDisks() (disks int) {
	for _, g := range p.guests {
		disks += g.disks
	}
	return disks
}

// limitProblems warns before the mirror has its maximum of guests or disks. Destroyed guests keep their
// copies, so a mirror gets there over the years without having more guests at its source.
func (p *puller) limitProblems() []replica.Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, name, guests, disks, removed := p.service, p.settings.Name, len(p.guests), p.copiedDisks(), 0
	if guests*100 < s.maxGuests*nearLimitPercent && disks*100 < s.maxDisks*nearLimitPercent {
		return nil
	}
	for _, g := range p.guests {
		if p.stateOf(g) == control.GuestRemoved {
			removed++
		}
	}
	next := fmt.Sprintf("keep fewer copies with trinas mirror set %s --keep RULES, or divide the guests among several offers", name)
	if removed > 0 {
		next = fmt.Sprintf("the source has removed %d of them: see trinas mirror status, and delete their copies with trinas mirror remove %s --guest NUMBER", removed, name)
	}
	l := problems{object: replica.ProblemObject{Mirror: name}}
	l.add(problem.MirrorNearLimit, fmt.Sprintf("mirror %s has %d of at most %d guests, and %d of at most %d disks in its copies: at either maximum, guests get no copies",
		name, guests, s.maxGuests, disks, s.maxDisks), next)
	return l.found
}
