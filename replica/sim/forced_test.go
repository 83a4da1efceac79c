package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica/volume"
)

// Goal: a forced recovery reports the time of the last write that the node holds, and not when it last had a primary. Method: the secondary
// is off for ten minutes, and has just begun to catch up when the primary is lost.
func TestForced_Since(t *testing.T) {
	t.Parallel()
	withPair(t, 9500, func(t *testing.T, p pair) {
		time.Sleep(time.Second)
		p.Crash(2)
		crashed := time.Now()
		time.Sleep(2 * time.Second)
		p.writes(1, 2)
		written := time.Now()
		time.Sleep(10 * time.Minute)
		p.Net.SetRate(4096)
		p.Start(2)
		time.Sleep(2 * time.Second)
		p.Crash(1)
		p.Net.SetRate(0)
		time.Sleep(12 * time.Second)
		since := p.survive(2, []string{"node1"}).Volumes[0].Since
		if p.count(2, p.vol, p.f, pairBlocks, 2) == pairBlocks {
			t.Fatal("no write was lost")
		}
		if since.After(written) || since.Before(crashed.Add(-5*time.Second)) {
			t.Errorf("writes up to %s were lost, and it says since %s", written, since)
		}
	})
}

// Goal: while only the link between the data nodes is cut, a forced recovery is refused and status names the link. Once the node is really
// lost it is accepted.
func TestForced_RefusedWhileReached(t *testing.T) {
	t.Parallel()
	withPair(t, 9100, func(t *testing.T, p pair) {
		p.Net.Cut(1, 2)
		p.Net.Cut(2, 1)
		p.writes(1, 2)
		time.Sleep(12 * time.Second)
		p.refuses(2, []string{"node1"}, `"node1" is not lost: node3 can reach it`)
		if got := p.status(2).Nodes[0].ReachedByList(); !slices.Equal(got, []string{"node3"}) {
			t.Errorf("status says that %q reach node 1", got)
		}
		if s, err := p.Node(2).Service(context.Background(), "v"); err != nil || !strings.Contains(s.Reason, "repair the link") {
			t.Errorf("%+v, %v", s, err)
		}

		p.Net.Hang(theWitness)
		p.refuses(2, []string{"node1"}, `"node3" does not answer`)
		p.Net.WakeUp(theWitness)

		p.Crash(1)
		if got := p.status(2).Nodes[0].ReachedByList(); len(got) > 0 {
			t.Errorf("status says that %q reach a node that is off", got)
		}
		p.survive(2, []string{"node1"})
	})
}

// Goal: a guest on the surviving node cannot continue on a disk that has lost its writes, also if the replica has missed the image's activation,
// and not with a write that was waiting either. The admin is told which images those are. A restarted guest writes again.
func TestForced_FencesImages(t *testing.T) {
	t.Parallel()
	withPair(t, 9400, func(t *testing.T, p pair) {
		missed, idle := p.create(p.vol, "missed"), p.create(p.vol, "idle")
		p.must(p.activate(2, "f", time.Second))
		attachment, err := p.Node(2).Attach(context.Background(), p.vol, p.f.File, p.f.Gen, nil)
		p.must(err)
		sender := volume.Sender{Attachment: attachment}
		write := func(f volume.Attr, block uint64, overNBD bool) volume.Errno {
			op := writeOp(f, block*4096, bytes.Repeat([]byte{2}, 4000)) // too small for a reference, which the rate would not delay
			if overNBD {
				sender.Begin(&op)
				defer sender.End(&op)
			}
			res, err := p.Do(2, p.vol, op, time.Minute)
			if err != nil {
				t.Error(err)
			}
			return res.Err
		}
		p.Net.SetRate(4096) // node 2 falls behind
		for block := range uint64(pairBlocks) {
			write(p.f, block, true)
		}
		p.must(p.activate(2, "missed", time.Second))
		p.Crash(1)
		p.Net.SetRate(0)
		waiting := make(chan volume.Errno)
		go func() { waiting <- write(p.f, 99, true) }()
		time.Sleep(12 * time.Second)
		if known, _ := p.Node(2).Images("v"); len(known) != 1 {
			t.Fatalf("the replica knows %v", known)
		}

		restart := p.survive(2, []string{"node1"}).Volumes[0].Restart
		if got := fmt.Sprint(restart); got != "[{f [node2]} {missed [node2]}]" {
			t.Errorf("to be restarted: %s", got)
		}
		p.Restart(2)
		for what, errno := range map[string]volume.Errno{"waiting": <-waiting, "NBD": write(p.f, 0, true), "NFS": write(missed, 0, false)} {
			if errno != volume.EFENCED {
				t.Errorf("the old guest's write, %s: errno %d", what, errno)
			}
		}
		p.must(p.activate(2, "f", 5*time.Second))
		if a, b := write(p.f, 0, false), write(idle, 0, false); a != volume.OK || b != volume.OK {
			t.Errorf("the restarted guest: errno %d; a file that was not active: errno %d", a, b)
		}
	})
}
