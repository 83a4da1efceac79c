package power

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica"
)

// Guest is one that Proxmox starts at a boot, and that has disks in volumes.
type Guest struct {
	ID    string `json:"id"`
	Disks []Disk `json:"disks"`
}

// Disk is a file of a guest.
type Disk struct {
	Volume string `json:"volume"`
	Path   string `json:"path"`
}

// BootGuests returns the guests of a Proxmox node that have onboot set, or that HA keeps running.
func BootGuests(dir pve.Dir, node string) (guests []Guest, err error) {
	layouts, err1 := dir.Layouts()
	resources, err2 := dir.Resources()
	configs, err3 := dir.GuestConfigs(0)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	for _, vmid := range slices.Sorted(maps.Keys(configs)) {
		c, g := configs[vmid], Guest{ID: strconv.Itoa(vmid)}
		starts := slices.Contains([]string{"1", "yes", "on", "true"}, c.Value("onboot"))
		if i := slices.IndexFunc(resources, func(r pve.Resource) bool { return r.SID == c.Kind+":"+g.ID && r.State != "ignored" }); i >= 0 {
			starts = resources[i].State == "started"
		}
		for _, d := range c.Disks() {
			if i := slices.IndexFunc(layouts, func(l pve.Layout) bool { return l.Storage == d.Storage && l.Volume != "" }); i >= 0 && !d.Unused() {
				path, _ := layouts[i].Path(d.Volname) // the volume counts in any case
				g.Disks = append(g.Disks, Disk{layouts[i].Volume, path})
			}
		}
		if starts && c.Node == node && len(g.Disks) > 0 {
			guests = append(guests, g)
		}
	}
	return guests, nil
}

// Agent is what AwaitStorage needs of *control.Client.
type Agent interface {
	Status(ctx context.Context) (control.Status, error)
	Service(ctx context.Context, volume string) (control.Service, error)
}

// AwaitStorage waits until this node serves the volumes of the guests. It returns the guests that still lack one
// after limit.
func AwaitStorage(ctx context.Context, agent Agent, guests []Guest, limit time.Duration, say func(string)) (lacking []Guest) {
	await(ctx, limit, "before guests start", say, func(ctx context.Context) (reasons []string) {
		st, err := agent.Status(ctx)
		byVolume := map[string]string{}
		lacking = slices.DeleteFunc(slices.Clone(guests), func(g Guest) bool {
			served := true
			for _, d := range g.Disks {
				if _, known := byVolume[d.Volume]; !known && err == nil {
					byVolume[d.Volume] = whyUnserved(ctx, agent, st, d.Volume)
				} else if !known {
					byVolume[d.Volume] = err.Error()
				}
				served = served && byVolume[d.Volume] == ""
			}
			return served
		})
		return slices.DeleteFunc(slices.Compact(slices.Sorted(maps.Values(byVolume))), func(why string) bool { return why == "" })
	})
	return lacking
}

// whyUnserved returns "" if the volume is served, or if waiting cannot help.
func whyUnserved(ctx context.Context, agent Agent, st control.Status, volume string) string {
	switch {
	case st.Agent.Removed != "", st.Status != nil && st.Node.Witness:
		return ""
	case st.Status == nil:
		return "the agent does not serve: " + st.Agent.State
	}
	i := slices.IndexFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Name == volume })
	if i < 0 && st.Cluster.Primary != "" {
		return "" // there is no such volume
	}
	s, err := agent.Service(ctx, volume)
	switch {
	case err != nil:
		return err.Error()
	// A node whose pool is missing leaves the volume to the others, and their pools may be missing too.
	case !s.Serving || i < 0 || st.Volumes[i].Primary == "":
		return cmp.Or(s.Reason, fmt.Sprintf("volume %q has no primary yet", volume))
	}
	return ""
}
