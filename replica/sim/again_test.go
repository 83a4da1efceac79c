package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
	"trinas/test/need"
)

// kernel is Linux' NFS client with one connection, and any number of requests in flight.
type kernel struct {
	wire *wire
	vol  volume.ID
	xid  atomic.Uint32
}

// do does op until it is answered. What has no answer is sent again over the same connection after 60, 180, 360 s (net/sunrpc/clnt.c,
// timeo=600); after NFS3ERR_JUKEBOX it is a new request 5 s later (fs/nfs/nfs3proc.c).
func (k *kernel) do(op volume.Op) volume.Result {
	for {
		call := callOf(k.vol, k.xid.Add(1), &op)
		results, err := k.wire.ask(call, time.Minute)
		for wait := 2 * time.Minute; err != nil; wait += time.Minute {
			results, err = k.wire.ask(call, wait)
		}
		status, res := resultOf(&op, results)
		if status != nfs.NFSStatusJukebox {
			return res
		}
		time.Sleep(5 * time.Second)
	}
}

// Goal: after an outage of more than a minute, in which Linux has sent its requests again, no block goes back to what it was. Method:
// 200 WRITEs wait at a node without a replica, more than there is space for; each is followed by newer data as soon as it is answered.
// The primary is back when those come again that were told to: 60 s, 5 s and 5 s after the first time.
func TestCluster_OutageOverAMinute(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const blocks = 200
				c := New(t, 40+seed, 4)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				if err := c.Node(1).Allow(context.Background(), "v", volume.Rule{Client: netip.MustParsePrefix("0.0.0.0/0"), Squash: volume.SquashNone}); err != nil {
					t.Fatal(err)
				}
				g := &gateways{rpc: rpc.Options{MaxRequests: 32}}
				g.watch(c)
				k := &kernel{wire: g.connect(4, &net.TCPAddr{IP: net.IPv4(198, 51, 100, 1), Port: 700}), vol: vol}
				k.do(readOp(f, 0, blockBytes)) // a node that has just started waits until it knows who may do what
				for _, id := range []uint64{2, 3} {
					c.Crash(id)
				}
				time.Sleep(3 * time.Second)

				rng := rand.New(rand.NewPCG(seed, 1))
				var all sync.WaitGroup
				for block := range blocks {
					pause := time.Duration(rng.IntN(2000)) * time.Millisecond
					all.Go(func() {
						time.Sleep(pause)
						for value := range uint64(3) {
							if res := k.do(writeOp(f, uint64(block)*blockBytes, encodeValue(value+1))); res.Err != volume.OK {
								t.Errorf("write of block %d: errno %d", block, res.Err)
							}
						}
					})
				}
				time.Sleep(68*time.Second + time.Duration(rng.IntN(2000))*time.Millisecond)
				c.Start(2)
				c.Start(3)
				all.Wait()
				time.Sleep(time.Second)
				for block := range blocks {
					if value, whole := decodeValue(k.do(readOp(f, uint64(block)*blockBytes, blockBytes)).Data); !whole || value != 3 {
						t.Errorf("block %d holds %d, want 3", block, value)
					}
				}
				_ = k.wire.nc.Close()
			})
		})
	}
}
