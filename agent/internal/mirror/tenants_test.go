package mirror

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
)

// tenants are guests at the office that are created, destroyed and moved at random. Each one's disk
// holds its name. The methods do nothing on nil.
type tenants struct {
	*world
	rng     *rand.Rand
	created int
	names   map[string]string // of the present guests, by number
	moved   map[string]bool   // to a storage that is not mirrored
	copied  map[string]bool   // the names of those that have had a copy
}

var tenantNumbers = []string{"200", "201"}

func newTenants(w *world, rng *rand.Rand) *tenants {
	return &tenants{world: w, rng: rng, names: map[string]string{}, moved: map[string]bool{}, copied: map[string]bool{}}
}

// inCopies returns the names that the far site's copies hold, or none if it cannot answer.
func (c *tenants) inCopies() map[string]bool {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	names := map[string]bool{}
	for _, id := range tenantNumbers {
		copies, _ := c.far.pair().points(ctx, volume.CopyPrefix, id)
		for _, p := range copies {
			if data, exists := c.far.readSnapshot(p.disks[0]); exists && len(data) > 0 {
				names[string(data)] = true
			}
		}
	}
	return names
}

func (c *tenants) step() {
	if c == nil {
		return
	}
	for name := range c.inCopies() {
		c.copied[name] = true
	}
	time.Sleep(10 * time.Second) // a disk that was full has space again
	id := tenantNumbers[c.rng.IntN(len(tenantNumbers))]
	name := c.names[id]
	if name != "" && c.rng.IntN(3) == 0 {
		c.moved[id] = !c.moved[id]
		c.office.configure(id, name, map[bool]string{true: "scsi0: local-lvm:vm-" + id + "-disk-0", false: c.office.entry(id, 0)}[c.moved[id]])
		return
	}
	// Proxmox locks a guest while it replaces its disks.
	c.office.configure(id, name, "lock: destroyed\n")
	c.office.remove(rawDisk(id, 0))
	c.created++
	c.names[id], c.moved[id] = fmt.Sprint("tenant", c.created), false
	c.office.create(id, c.names[id], []byte(c.names[id]))
}

// check fails unless each guest has a current copy, or both sites' health says that it has lost that.
// No guest that has had a copy may have lost its last one.
func (c *tenants) check() {
	if c == nil {
		return
	}
	time.Sleep(settled)
	present := c.inCopies()
	for name := range c.copied {
		if !present[name] {
			c.t.Errorf("%s has lost its copies", name)
		}
	}
	for id, name := range c.names {
		g := c.far.guest(id)
		warned := strings.Contains(c.far.problems(), id) && strings.Contains(c.office.problems(), id)
		if c.moved[id] && present[name] && !warned || !c.moved[id] && (g.State != control.GuestCurrent || !present[name]) {
			c.t.Errorf("%s (moved: %v, warned: %v) is %+v", name, c.moved[id], warned, g)
		}
	}
}
