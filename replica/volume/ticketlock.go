package volume

import "sync"

// ticketLock is a mutex that is granted in the order of arrival. The zero value is unlocked.
//
// It suits a lock that is held during disk I/O. A wait for a sync.Mutex stops the virtual time of
// testing/synctest, so a simulated disk that hangs until later would hang forever.
type ticketLock struct {
	mu            sync.Mutex
	changed       sync.Cond
	next, serving uint64
}

func (l *ticketLock) Lock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	ticket := l.next
	for l.next++; l.serving != ticket; l.changed.Wait() {
		if l.changed.L == nil {
			l.changed.L = &l.mu
		}
	}
}

func (l *ticketLock) Unlock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.serving++; l.serving != l.next {
		l.changed.Broadcast()
	}
}
