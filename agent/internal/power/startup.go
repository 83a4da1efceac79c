package power

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/replica"
)

// Agent is what AwaitStorage needs of *control.Client.
type Agent interface {
	Status(ctx context.Context) (control.Status, error)
	Service(ctx context.Context, volume string) (control.Service, error)
}

// Boot holds a host's guests back at its boot.
type Boot struct {
	Agent Agent
	Limit time.Duration
	Say   func(line string)
	// HA reports whether HA still ignores its guests because of trinas shutdown, and whether this host has a quorum.
	HA func() (disarmed, quorate bool)
	// Run runs a program of systemd, and returns its output.
	Run func(ctx context.Context, program string, args ...string) ([]byte, error)
}

// AwaitStorage waits until this node serves the volumes of the guests. If it has to wait, the guests that need no volume
// start meanwhile. It returns the guests that still lack a volume at the limit, or when ctx ends. After the boot, it
// does nothing.
func (b Boot) AwaitStorage(ctx context.Context, guests BootGuests) (lacking []Guest) {
	unit := b.readGuestsUnit(ctx)
	if unit.begun {
		return nil
	}
	startEarly := sync.OnceFunc(func() { b.startEarly(ctx, unit, guests) })
	waiting := func(line string) {
		startEarly()
		b.Say(line + "; to end the wait, run systemctl stop trinas-startup")
	}
	await(ctx, b.Limit, "before guests start", waiting, func(ctx context.Context) (reasons []string) {
		st, err := b.Agent.Status(ctx)
		byVolume := map[string]string{}
		lacking = slices.DeleteFunc(slices.Clone(guests.onVolumes), func(g Guest) bool {
			served := true
			for _, d := range g.Disks {
				if _, known := byVolume[d.Volume]; !known && err == nil {
					byVolume[d.Volume] = whyUnserved(ctx, b.Agent, st, d.Volume)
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
