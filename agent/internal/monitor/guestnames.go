package monitor

import (
	"log/slog"
	"sync"
	"time"

	"trinas/agent/load"
	"trinas/agent/pve"
)

// guestNamesEvery is the shortest time between two reads of the guests' configurations.
const guestNamesEvery = time.Minute

// guestNames finds the names of guests. The load report has those of the guests that run on this
// node. The others, such as a stopped guest that is being restored, are looked up in Proxmox's
// cluster file system. That can hang, so nothing waits for it.
type guestNames struct {
	dir pve.Dir // "": no Proxmox
	log *slog.Logger

	mu      sync.Mutex
	names   map[int]string // by VMID
	reading bool
	read    time.Time // when the last read ended
}

// of returns the known names of the guests that own images, by VMID.
func (g *guestNames) of(images []load.Image, running []load.Guest) map[int]string {
	out := runningNames(running)
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := range images {
		vmid := images[i].VMID()
		if vmid == 0 || out[vmid] != "" {
			continue
		}
		out[vmid] = g.names[vmid]
		if g.dir != "" && !g.reading && time.Since(g.read) >= guestNamesEvery {
			g.reading = true
			go g.refresh()
		}
	}
	return out
}

func (g *guestNames) refresh() {
	guests, err := g.dir.Guests()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reading, g.read = false, time.Now()
	if err != nil {
		g.log.Debug("cannot read the names of guests", "err", err)
		return
	}
	g.names = make(map[int]string, len(guests))
	for _, guest := range guests {
		g.names[guest.VMID] = guest.Name
	}
}

func runningNames(guests []load.Guest) map[int]string {
	names := make(map[int]string, len(guests))
	for _, guest := range guests {
		names[guest.VMID] = guest.Name
	}
	return names
}
