package replica

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/disk"
)

const (
	addressesFile   = "addresses.json"
	addressesFormat = 1
	maxHints        = 4 // that are kept for a node
)

// savedAddresses is addressesFile. Without it hints have to be heard again, and nothing else is lost.
type savedAddresses struct {
	Format int                 `json:"format"`
	Was    string              `json:"was,omitempty"` // this node's address before the one that it has
	Hints  map[uint64][]string `json:"hints"`         // where others may be, the newest first

	// Fallbacks are the further addresses that others have advertised. They are kept so that nodes find each other when they start
	// while the preferred network is down.
	Fallbacks map[uint64][]string `json:"fallbacks,omitempty"`
}

// addressBook is where nodes are, beside what the cluster's log says.
type addressBook struct {
	disk   disk.FS
	saving sync.Mutex    // held while the file is written, by who may wait for the disk
	wake   chan struct{} // for followAddresses
	moved  chan struct{} // for followCluster: nodes are to be dialled elsewhere (1 buffered, as wake)

	mu      sync.Mutex
	saved   savedAddresses
	dirty   bool                 // the file lacks something of saved
	own     string               // this node's; "": as the cluster's log has it
	told    map[uint64]string    // by the nodes themselves, since this one was started
	found   map[uint64]foundAt   // where that is good
	refused map[uint64]time.Time // when that was tried last, and is not
	untold  map[uint64]bool      // connected nodes that have not heard the newest
	located map[string]string    // by name, in lower case: hosts, as the program around knows them
	noted   time.Time            // when it was last tried to have the log say so (noteAddresses)

	fallbacks []string        // this node's
	probed    map[uint64]bool // nodes that have said that they answer probes
}

// foundAt is where a node is, other than the cluster's log said then.
type foundAt struct{ at, instead string }

func (a *addressBook) open(fsys disk.FS) {
	a.disk, a.wake, a.moved = fsys, make(chan struct{}, 1), make(chan struct{}, 1)
	a.told, a.found, a.refused, a.untold = map[uint64]string{}, map[uint64]foundAt{}, map[uint64]time.Time{}, map[uint64]bool{}
	if raw, err := disk.ReadFile(fsys, addressesFile); err != nil || json.Unmarshal(raw, &a.saved) != nil || a.saved.Format != addressesFormat {
		a.saved = savedAddresses{Format: addressesFormat}
	}
	if a.saved.Hints == nil {
		a.saved.Hints = map[uint64][]string{}
	}
	if a.saved.Fallbacks == nil {
		a.saved.Fallbacks = map[uint64][]string{}
	}
	a.probed = map[uint64]bool{}
	for id := range a.saved.Fallbacks {
		a.probed[id] = true
	}
}

// save makes what is new durable.
func (a *addressBook) save() error {
	a.saving.Lock()
	defer a.saving.Unlock()
	a.mu.Lock()
	dirty := a.dirty
	a.dirty = false
	raw, err := json.Marshal(a.saved)
	a.mu.Unlock()
	if !dirty {
		return nil
	}
	if err == nil {
		err = disk.ReplaceFile(a.disk, addressesFile, append(raw, '\n'))
	}
	if err != nil {
		a.mu.Lock()
		a.dirty = true
		a.mu.Unlock()
		return fmt.Errorf("write %s: %w", a.disk.Path(addressesFile), err)
	}
	return nil
}

// hint notes that a node may be at addr. mu is held.
func (a *addressBook) hint(node uint64, addr string) {
	known := a.saved.Hints[node]
	if len(known) > 0 && known[0] == addr {
		return
	}
	known = slices.DeleteFunc(slices.Clone(known), func(other string) bool { return other == addr })
	a.saved.Hints[node] = append([]string{addr}, known[:min(len(known), maxHints-1)]...)
	a.dirty = true
	signal(a.moved)
	signal(a.wake)
}

// noteLinks records whether a node answers probes, and its fallback addresses. mu is held.
func (a *addressBook) noteLinks(node uint64, probed bool, fallbacks []string) {
	if probed == a.probed[node] && slices.Equal(fallbacks, a.saved.Fallbacks[node]) {
		return
	}
	a.dirty = a.dirty || !slices.Equal(fallbacks, a.saved.Fallbacks[node])
	a.probed[node], a.saved.Fallbacks[node] = probed, fallbacks
	if len(fallbacks) == 0 {
		delete(a.saved.Fallbacks, node)
	}
	signal(a.moved)
	signal(a.wake)
}

// where gives a member's address, and others at which it may be.
func (a *addressBook) where(m cluster.Member) (addr string, more []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if addr = m.Address; a.found[m.ID].instead == m.Address { // else the log knows better
		addr = a.found[m.ID].at
	}
	more = append([]string{m.Address, movedAlong(a.saved.Was, a.own, m.Address)}, a.saved.Hints[m.ID]...)
	if _, port, err := net.SplitHostPort(m.Address); err == nil && a.located[strings.ToLower(m.Name)] != "" {
		more = append(more, net.JoinHostPort(a.located[strings.ToLower(m.Name)], port))
	}
	slices.Sort(more)
	return addr, slices.DeleteFunc(slices.Compact(more), func(other string) bool { return other == addr || other == a.own || other == "" })
}

// movedAlong is where other is if it has gone to another network together with a node that was at one address and is at another one
// now; "" where nothing speaks for that. The last bytes, which that node has kept, number the hosts.
func movedAlong(was, is, other string) string {
	from, err1 := netip.ParseAddrPort(was)
	to, err2 := netip.ParseAddrPort(is)
	peer, err3 := netip.ParseAddrPort(other)
	if err1 != nil || err2 != nil || err3 != nil {
		return ""
	}
	a, b, c := from.Addr().AsSlice(), to.Addr().AsSlice(), peer.Addr().AsSlice()
	network := len(a)
	if len(b) != network || len(c) != network {
		return ""
	}
	for network > 0 && a[network-1] == b[network-1] {
		network--
	}
	if network == 0 || network == len(a) || string(a[:network]) != string(c[:network]) {
		return ""
	}
	copy(c, b[:network])
	addr, _ := netip.AddrFromSlice(c)
	return netip.AddrPortFrom(addr, peer.Port()).String()
}
