package transport

import "time"

// This file keeps the exported names of earlier releases.

// Deprecated: Use RemovalHandler.
type Doorkeeper = RemovalHandler

// SetQueueDelay calls SetQueueDelayFor for all current peers.
//
// Deprecated: Use SetQueueDelayFor.
func (t *Transport) SetQueueDelay(link int, delay time.Duration) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, p := range t.peers {
		p.probes[link].ownDelay.Store(int64(delay))
	}
}

// Deprecated: Use PortTo.
func (t *Transport) PortBytes(addr string) (sent, received uint64, err error) {
	_, sent, received, err = PortTo(addr)
	return sent, received, err
}
