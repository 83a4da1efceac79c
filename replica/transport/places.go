package transport

import (
	"slices"
	"sync"
)

// addressList are the addresses at which a node may be.
type addressList struct {
	mu    sync.Mutex
	first string   // its own, as far as is known
	more  []string // others, dialled in turn with it
	at    int      // which one is dialled: 0 is first
}

func (p *addressList) all() []string { return append([]string{p.first}, p.more...) }

// current is the address that is dialled, or connected.
func (p *addressList) current() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.all()[p.at]
}

// advance proceeds to the next address, after one where the node was not found, and reports whether all have been tried.
func (p *addressList) advance(addr string) (around bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if all := p.all(); all[p.at] == addr { // else another lane has
		p.at = (p.at + 1) % len(all)
		return p.at == 0
	}
	return false
}

// setFirst makes addr the node's own, and reports whether that is done: not where the node is connected at another one.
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

// setAlternatives makes addrs the other addresses. The one where the node is now stays.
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

// choose makes addr the one that is dialled, and reports whether that was another one.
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
