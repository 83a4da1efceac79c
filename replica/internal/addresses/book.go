// Package addresses discovers where the other nodes are.
//
// A node may have a different address at each
// start, and all nodes may change theirs at once. An address is only a hint, because the peer there
// must present a certificate of the cluster. This node therefore accepts hints from any source, and
// tries them while it cannot reach the node in question. There are three sources:
//   - Each node sends its peers its own address and the addresses that other nodes have announced
//     to it (call.Address).
//   - An admin can supply an address (Search), and so can the embedding program
//     (Options.Locate).
//   - If this node has moved to another network, the others may have moved with it and kept the
//     last bytes of their addresses (guessMovedAddress).
//
// Once a node is reached at the address that it announced, that address is recorded in the cluster
// log (change.go).
//
//	address | kind 1 | JSON, addressMessage |  ->  JSON, addressMessage
//
// The package must never give up a working connection for an unreachable address. Floor 3.
package addresses

import (
	"context"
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
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
)

// Network is the part of the transport that a Book uses.
type Network interface {
	SetPeers(map[uint64]string)
	AlsoAt(node uint64, addrs []string)
	Address(node uint64) string
	Connected(to uint64) bool
	Reached(by uint64) bool
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
}

// Config holds what a Book needs from the node.
type Config struct {
	*env.Env
	Cluster *catalog.Catalog
	Peers   *peers.Table
	Net     Network
	// Reach returns an error unless something listens at addr.
	Reach func(ctx context.Context, addr string) error
	// Locate, if set, returns the hosts of the nodes by their names.
	Locate func(ctx context.Context) map[string]string
	// ClusterLeader returns the leader of the cluster group, or 0.
	ClusterLeader func() uint64
	// Moved asks the node to call Dial again. It must not block.
	Moved func()
}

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

// Book holds the node addresses that are known in addition to those in the cluster log.
type Book struct {
	Config
	saving sync.Mutex    // held while writing the file; only for callers that may block on the disk
	wake   chan struct{} // wakes Run (capacity 1)

	mu      sync.Mutex
	saved   savedAddresses
	dirty   bool                 // saved has changes that are not in the file yet
	own     string               // this node's address; "" means the one in the cluster log
	told    map[uint64]string    // addresses announced by their owners since this node started
	found   map[uint64]foundAt   // announced addresses that this node has accepted
	refused map[uint64]time.Time // when an announced address was last tried and unreachable
	untold  map[uint64]bool      // connected nodes that need the latest addresses
	located map[string]string    // hosts from Options.Locate, by lower-case node name
	noted   time.Time            // last attempt to update the cluster log (Propose)

	fallbacks []string        // this node's fallback addresses
	probed    map[uint64]bool // nodes that have announced that they answer link probes
}

// foundAt records that a node was found at the address at, while the cluster log listed the address
// instead.
type foundAt struct{ at, instead string }

// Open reads the addresses that earlier runs have learned.
func Open(c Config) *Book {
	a := &Book{Config: c, wake: make(chan struct{}, 1)}
	a.told, a.found, a.refused, a.untold = map[uint64]string{}, map[uint64]foundAt{}, map[uint64]time.Time{}, map[uint64]bool{}
	if raw, err := disk.ReadFile(a.Disk, datadir.AddressesFile); err != nil || json.Unmarshal(raw, &a.saved) != nil || a.saved.Format != addressesFormat {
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
	return a
}

// save makes any unsaved changes durable.
func (a *Book) save() error {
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
		err = disk.ReplaceFile(a.Disk, datadir.AddressesFile, append(raw, '\n'))
	}
	if err != nil {
		a.mu.Lock()
		a.dirty = true
		a.mu.Unlock()
		return fmt.Errorf("write %s: %w", a.Disk.Path(datadir.AddressesFile), err)
	}
	return nil
}

// hint records that a node may be at addr. The caller holds mu.
func (a *Book) hint(node uint64, addr string) {
	known := a.saved.Hints[node]
	if len(known) > 0 && known[0] == addr {
		return
	}
	known = slices.DeleteFunc(slices.Clone(known), func(other string) bool { return other == addr })
	a.saved.Hints[node] = append([]string{addr}, known[:min(len(known), maxHints-1)]...)
	a.dirty = true
	a.Moved()
	env.Signal(a.wake)
}

// noteLinks records whether a node answers probes, and its fallback addresses. The caller holds mu.
func (a *Book) noteLinks(node uint64, probed bool, fallbacks []string) {
	if probed == a.probed[node] && slices.Equal(fallbacks, a.saved.Fallbacks[node]) {
		return
	}
	a.dirty = a.dirty || !slices.Equal(fallbacks, a.saved.Fallbacks[node])
	a.probed[node], a.saved.Fallbacks[node] = probed, fallbacks
	if len(fallbacks) == 0 {
		delete(a.saved.Fallbacks, node)
	}
	a.Moved()
	env.Signal(a.wake)
}

// where returns a member's address, and other addresses at which it may be found.
func (a *Book) where(m cluster.Member) (addr string, more []string) {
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

// Dial tells the transport where to find the members. It returns the addresses of those that answer
// link probes, with the preferred one first.
func (a *Book) Dial(members []cluster.Member) (probed map[uint64][]string) {
	preferred := a.preferred(members)
	a.Net.SetPeers(preferred)
	for _, m := range members {
		_, more := a.where(m)
		a.Net.AlsoAt(m.ID, more)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	probed = map[uint64][]string{}
	for id, addr := range preferred {
		if a.probed[id] {
			fallbacks := slices.DeleteFunc(slices.Clone(a.saved.Fallbacks[id]), func(other string) bool { return other == addr })
			probed[id] = append([]string{addr}, fallbacks[:min(len(fallbacks), MaxFallbacks)]...)
		}
	}
	return probed
}

// OfPeers returns the other nodes' addresses by node ID.
func (a *Book) OfPeers() map[uint64]string { return a.preferred(a.Peers.Members()) }

func (a *Book) preferred(members []cluster.Member) map[uint64]string {
	out := map[uint64]string{}
	for _, m := range members {
		out[m.ID], _ = a.where(m)
	}
	return out
}

// Check returns an error unless addr has the form host:port.
func Check(addr string) error {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("address for the other nodes %q: %w; set peer.advertise to host:port", addr, err)
	}
	return nil
}
