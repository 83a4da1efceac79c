package object

import (
	"context"
	"math"

	"golang.org/x/sync/semaphore"
)

// ioLock is a readers-writer lock that may be held during disk I/O. A wait for a sync.RWMutex stops the
// virtual time of testing/synctest, so a slow simulated disk would never answer the lock's holder.
type ioLock struct{ shares *semaphore.Weighted }

const allShares = math.MaxInt64

func newIOLock() ioLock { return ioLock{semaphore.NewWeighted(allShares)} }

func (l ioLock) acquire(n int64) { _ = l.shares.Acquire(context.Background(), n) } // that context never ends

func (l ioLock) Lock()    { l.acquire(allShares) }
func (l ioLock) Unlock()  { l.shares.Release(allShares) }
func (l ioLock) RLock()   { l.acquire(1) }
func (l ioLock) RUnlock() { l.shares.Release(1) }
