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
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
)

const (
	addressesFormat = 1
	maxHints        = 4 // per node
)

// savedAddresses is the content of datadir.AddressesFile. If the file is lost, the hints must be learned
// again; nothing else depends on it.
type savedAddresses struct {
	Format int                 `json:"format"`
	Was    string              `json:"was,omitempty"` // this node's previous address
	Hints  map[uint64][]string `json:"hints"`         // possible peer addresses, newest first

	// Fallbacks are the additional addresses that other nodes have advertised. They are stored so
	// that nodes find each other when they start while the preferred network is down.
	Fallbacks map[uint64][]string `json:"fallbacks,omitempty"`
}

// addressBook holds the node addresses that are known in addition to those in the cluster log.
type addressBook struct {
	disk   disk.FS
	saving sync.Mutex    // held while writing the file; only for callers that may block on the disk
	wake   chan struct{} // wakes followAddresses
	moved  chan struct{} // tells followCluster to dial new addresses (buffer of 1, like wake)

	mu      sync.Mutex
	saved   savedAddresses
	dirty   bool                 // saved has changes that are not in the file yet
	own     string               // this node's address; "" means the one in the cluster log
	told    map[uint64]string    // addresses announced by their owners since this node started
	found   map[uint64]foundAt   // announced addresses that this node has accepted
	refused map[uint64]time.Time // when an announced address was last tried and unreachable
	untold  map[uint64]bool      // connected nodes that need the latest addresses
	located map[string]string    // hosts from Options.Locate, by lower-case node name
	noted   time.Time            // last attempt to update the cluster log (noteAddresses)

	fallbacks []string        // this node's fallback addresses
	probed    map[uint64]bool // nodes that have announced that they answer link probes
}

// foundAt records that a node was found at the address at, while the cluster log listed the address
// instead.
type foundAt struct{ at, instead string }

func (a *addressBook) open(fsys disk.FS) {
	a.disk, a.wake, a.moved = fsys, make(chan struct{}, 1), make(chan struct{}, 1)
	a.told, a.found, a.refused, a.untold = map[uint64]string{}, map[uint64]foundAt{}, map[uint64]time.Time{}, map[uint64]bool{}
	if raw, err := disk.ReadFile(fsys, datadir.AddressesFile); err != nil || json.Unmarshal(raw, &a.saved) != nil || a.saved.Format != addressesFormat {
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

// save makes any unsaved changes durable.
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
		err = disk.ReplaceFile(a.disk, datadir.AddressesFile, append(raw, '\n'))
	}
	if err != nil {
		a.mu.Lock()
		a.dirty = true
		a.mu.Unlock()
		return fmt.Errorf("write %s: %w", a.disk.Path(datadir.AddressesFile), err)
	}
	return nil
}

// hint records that a node may be at addr. The caller holds mu.
func (a *addressBook) hint(node uint64, addr string) {
	known := a.saved.Hints[node]
	if len(known) > 0 && known[0] == addr {
		return
	}
	known = slices.DeleteFunc(slices.Clone(known), func(other string) bool { return other == addr })
	a.saved.Hints[node] = append([]string{addr}, known[:min(len(known), maxHints-1)]...)
	a.dirty = true
	env.Signal(a.moved)
	env.Signal(a.wake)
}

// noteLinks records whether a node answers probes, and its fallback addresses. The caller holds mu.
func (a *addressBook) noteLinks(node uint64, probed bool, fallbacks []string) {
	if probed == a.probed[node] && slices.Equal(fallbacks, a.saved.Fallbacks[node]) {
		return
	}
	a.dirty = a.dirty || !slices.Equal(fallbacks, a.saved.Fallbacks[node])
	a.probed[node], a.saved.Fallbacks[node] = probed, fallbacks
	if len(fallbacks) == 0 {
		delete(a.saved.Fallbacks, node)
	}
	env.Signal(a.moved)
	env.Signal(a.wake)
}

// where returns a member's address, and other addresses at which it may be found.
func (a *addressBook) where(m cluster.Member) (addr string, more []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	// A found address applies only until the member's address in the cluster log changes.
	if addr = m.Address; a.found[m.ID].instead == m.Address {
		addr = a.found[m.ID].at
	}
	more = append([]string{m.Address, guessMovedAddress(a.saved.Was, a.own, m.Address)}, a.saved.Hints[m.ID]...)
	if _, port, err := net.SplitHostPort(m.Address); err == nil && a.located[strings.ToLower(m.Name)] != "" {
		more = append(more, net.JoinHostPort(a.located[strings.ToLower(m.Name)], port))
	}
	slices.Sort(more)
	return addr, slices.DeleteFunc(slices.Compact(more), func(other string) bool { return other == addr || other == a.own || other == "" })
}

// guessMovedAddress guesses the new address of a peer at other, assuming that it moved to another network
// together with a node whose address changed from was to is. The trailing bytes that this node kept
// are taken as the host number. It returns "" if the addresses do not suggest such a move.
func guessMovedAddress(was, is, other string) string {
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
