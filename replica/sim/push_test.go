package sim

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

const (
	pushPort       = gigabit / 10
	pushWriteBytes = mib / 4
)

// pushRun has a guest on node 2, whose writes are pushed to node 3 because another guest keeps the primary's port busy.
type pushRun struct {
	*ordinaryRun
	image  volume.Attr
	pushes atomic.Int64 // by node 2
}

// newPushRun returns when node 2 knows how long a single push takes.
func newPushRun(t *testing.T) (r *pushRun, stop func()) {
	r = &pushRun{ordinaryRun: newOrdinaryRun(t, false)}
	r.image = r.create(r.vol, "f")
	r.write(8, 1) // so that the later writes are not staged
	r.Net.setPortSpeed(pushPort)
	r.Net.Listen(listener{call: func(from, _ uint64, request []byte) {
		if from == 2 && request[0] == callKeep {
			r.pushes.Add(1)
		}
	}})
	stop = r.startWriters(pushWriteBytes, 8, 1)
	r.write(1, 40)
	if pushes := r.pushes.Swap(0); pushes < 20 {
		t.Errorf("only %d of 40 single writes were pushed", pushes)
	}
	return r, stop
}

// write has each of depth writers write count times, and returns the longest wait.
func (r *pushRun) write(depth, count int) (longest time.Duration) {
	var running sync.WaitGroup
	var mu sync.Mutex
	data := bytes.Repeat([]byte{1}, pushWriteBytes)
	for n := range uint64(depth) {
		running.Go(func() {
			for range count {
				began := time.Now()
				if res, err := r.Do(2, r.vol, writeOp(r.image, n*pushWriteBytes, data), mostWait); err != nil || res.Err != volume.OK {
					r.t.Errorf("write: errno %d, %v", res.Err, err)
				}
				mu.Lock()
				longest = max(longest, time.Since(began))
				mu.Unlock()
			}
		})
	}
	running.Wait()
	return longest
}

// Goal: pushes continue when a guest goes from single writes to a queue, although they then take far longer.
func TestPush_Burst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, stop := newPushRun(t)
		defer stop()
		if r.write(8, 10); r.pushes.Load() < 60 {
			t.Errorf("only %d of 80 writes were pushed", r.pushes.Load())
		}
	})
}

// Goal: pushes do not tie a guest with a queue to a third replica that freezes, or whose port becomes far slower. At that
// port's speed, the writes would take 17 s.
func TestPush_ThirdFails(t *testing.T) {
	t.Parallel()
	for name, frozen := range map[string]bool{"frozen": true, "slow-port": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, stop := newPushRun(t)
				defer stop()
				if frozen {
					r.Net.Hang(3)
					defer r.Net.WakeUp(3)
				} else {
					r.Net.SetPort(3, Port{BytesPerSecond: pushPort / 10})
				}
				began := time.Now()
				longest := r.write(8, 10)
				if took := time.Since(began); longest > 1500*time.Millisecond || took > 5*time.Second {
					t.Errorf("80 writes took %s, and the longest %s", took, longest)
				}
			})
		})
	}
}
