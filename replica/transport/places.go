package transport

import (
	"slices"
	"sync"
)

// addressList holds the addresses at which a node may be reachable.
type addressList struct {
	mu    sync.Mutex
	first string   // the node's main address, from SetPeers
	more  []string // alternatives, dialled in rotation with first
	at    int      // the index of the current address in all(); 0 is first
}

func (p *addressList) all() []string { return append([]string{p.first}, p.more...) }

// current returns the address that is being dialled or is connected.
func (p *addressList) current() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.all()[p.at]
}

// advance moves to the next address after a dial to addr has failed. It reports whether it has
// wrapped around to the first address.
func (p *addressList) advance(addr string) (around bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if all := p.all(); all[p.at] == addr { // otherwise another lane has already advanced
		p.at = (p.at + 1) % len(all)
		return p.at == 0
	}
	return false
}

// setFirst makes addr the node's main address, and reports whether it now is. It refuses the change
// while the node is connected at another address.
func (p *addressList) setFirst(addr string, connected bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := p.all()[p.at]; addr == p.first || connected && now != addr {
		return addr == p.first
	}
	p.more = slices.DeleteFunc(p.all(), func(other string) bool { return other == addr })
	p.first, p.at = addr, 0
	return true
}

// setAlternatives replaces the alternative addresses. The current address stays in the list, and
// stays current.
func (p *addressList) setAlternatives(addrs []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.all()[p.at]
	p.more = slices.DeleteFunc(slices.Clone(addrs), func(other string) bool { return other == p.first })
	if p.at = slices.Index(p.all(), now); p.at < 0 {
		p.more = append(p.more, now)
		p.at = len(p.more)
	}
}

// choose makes addr the current address, and reports whether that is a change.
func (p *addressList) choose(addr string) (moved bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.at
	if p.at = slices.Index(p.all(), addr); p.at < 0 {
		p.more = append(p.more, addr)
		p.at = len(p.more)
	}
	return p.at != before
}
