package request

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Goal: while 300 writes of each of several images wait on the primary, another image's write is sent at
// once, and a quarter of the calls stays free for reads. Cancelled writes leave nothing behind.
func TestSlots_StuckImages(t *testing.T) {
	const total = 18 << 20
	for _, writeBytes := range []int{4 << 10, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			var slots Slots
			var stuck sync.WaitGroup
			ctx, cancel := context.WithCancel(t.Context())
			cost, small := transport.CallCost(writeBytes, total), transport.CallCost(4<<10, total)
			for file := range volume.FileID(3) {
				for range 300 {
					stuck.Go(func() {
						if image := (Image{Volume: 1, File: file + 1}); slots.Enter(ctx, image, cost, total) == nil {
							<-ctx.Done()
							slots.Leave(image, cost)
						}
					})
				}
				synctest.Wait()
				if err := slots.Enter(ctx, Image{Volume: 1, File: 99}, small, total); err != nil { // a wait would be a deadlock
					t.Fatal(err)
				}
				if slots.Leave(Image{Volume: 1, File: 99}, small); slots.used > total/4*3 || slots.used < total/4 {
					t.Errorf("writes of %d bytes hold %d of %d bytes", writeBytes, slots.used, total)
				}
			}
			cancel()
			if stuck.Wait(); slots.used != 0 || len(slots.images)+len(slots.turns) > 0 {
				t.Errorf("%d bytes of %d images are left", slots.used, len(slots.images))
			}
		})
	}
}

// Goal: an image's writes are sent in the order of their arrival, even if each is larger than the limit.
func TestSlots_Order(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Slots
		sent := make(chan int)
		for i := range 5 {
			go func() {
				_ = slots.Enter(t.Context(), Image{}, 100, 80)
				sent <- i
				slots.Leave(Image{}, 100)
			}()
			synctest.Wait()
		}
		for want := range 5 {
			if got := <-sent; got != want {
				t.Errorf("write %d was sent as number %d", got, want)
			}
		}
	})
}

// Goal: while the images of a slow volume hold all that they can get, another volume keeps a deep queue
// of writes, and reads are still sent.
func TestSlots_SlowVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 18 << 20
		var slots Slots
		var stuck sync.WaitGroup
		defer stuck.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cost := transport.CallCost(4<<10, total)
		for n := range total / cost {
			stuck.Go(func() { _ = slots.Enter(ctx, Image{Volume: 1, File: volume.FileID(1 + n%100)}, cost, total) })
		}
		synctest.Wait()
		for _, image := range []Image{{Volume: 2, File: 1}, {Volume: 2, Query: true}} {
			for range 16 {
				if err := slots.Enter(ctx, image, cost, total); err != nil { // a wait would be a deadlock
					t.Fatal(err)
				}
			}
		}
	})
}
