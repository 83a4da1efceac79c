package lab

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// These tests show that guests continue, and log how long they have waited. The limit of 10 s is checked in virtual time (replica/sim).

// formWithVolume starts the nodes as a cluster with the volume v, whose primary is n1.
func (u *play) formWithVolume() {
	u.t.Helper()
	u.must(u.lab.Form(u.ctx))
	u.must(u.lab.CreateVolume(u.ctx, "v"))
	u.must(u.lab.SetPrimary(u.ctx, "v", u.lab.Nodes[0]))
	u.allUpToDate()
}

// guestOn writes 64 KiB at a time through a node. stop returns the longest wait, once all that was acknowledged has been read back.
func (u *play) guestOn(n *Node, volume string) (guest *Writer, stop func() time.Duration) {
	name := u.nextFile()
	guest = NewWriter(n.File(volume, name, true), 16, 64<<10)
	writing, cancel := context.WithCancel(u.ctx)
	u.t.Cleanup(cancel)
	written := make(chan error, 1)
	go func() {
		for writing.Err() == nil {
			if err := guest.Write(writing, 10); err != nil {
				written <- err
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
		written <- nil
	}()
	u.awaitWrites(guest, 1)
	return guest, func() time.Duration {
		u.t.Helper()
		cancel()
		u.must(<-written)
		if losses, err := guest.Check(u.ctx, n.File(volume, name, false)); err != nil || losses.First != "" {
			u.t.Errorf("through %s: %v, %+v", n.Name, err, losses)
		}
		return guest.Longest().Round(100 * time.Millisecond)
	}
}

func (u *play) hasLogged(n *Node, words string) {
	u.t.Helper()
	if log, err := os.ReadFile(n.LogFile()); err != nil || !strings.Contains(string(log), words) {
		u.t.Errorf("%s has not logged %q: %v", n.Name, words, err)
	}
}

// Goal: when the primary's switch port loses jumbo frames, the guests of the other nodes continue, the node's own are reported as waiting, and
// no other node may stop. A stop all the same logs what it blocks.
func TestLinks_SmallMTU(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	u.must(u.lab.UseJumboFrames(u.ctx))
	u.formWithVolume()
	u.says(n3, 0, "can stop", "node", "ok-to-stop", "--wait")
	stuck, stopStuck := u.guestOn(n1, "v")
	guest, stop := u.guestOn(n2, "v")

	u.must(u.lab.SetPortMTU(u.ctx, n1, 8950))
	u.comesToSay(n1, "guests on n1 wait for volume v")
	u.says(n1, 2, "health CRITICAL", "status")
	u.says(n1, 2, "CRITICAL: guests on n1 wait", "health")
	u.hasLogged(n1, "event=guests-wait")
	u.awaitWrites(guest, 20)
	t.Logf("the guest on n2 has waited for %s", stop())
	u.comesToSay(n2, "the link between n1 and n2 loses large packets")
	u.says(n3, 2, "volume v would be blocked", "node", "ok-to-stop")

	n3.Kill(syscall.SIGTERM)
	u.must(n3.Wait(u.ctx))
	u.hasLogged(n3, "event=stop-blocks-volume")
	u.must(u.lab.SetPortMTU(u.ctx, n1, 9000))
	u.must(n3.Start(u.ctx))
	u.awaitWrites(stuck, 20)
	stopStuck()
	u.says(n2, 0, "n1 can stop", "node", "ok-to-stop", "--wait", "n1")
}

// Goal: the cluster network of corosync.conf is used without any setting. When the primary's storage cable is pulled, the guests of all nodes
// continue, status shows the link in use, and traffic moves back afterwards.
func TestLinks_Fallback(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{SecondNetwork: true})
	n1, n2 := u.lab.Nodes[0], u.lab.Nodes[1]
	u.formWithVolume()
	// inUse waits until n1's traffic for both other nodes takes that link, and its other link has the state.
	inUse := func(link int, other string) time.Duration {
		began := time.Now()
		u.must(n1.Await(u.ctx, fmt.Sprint("link ", link), func(ctx context.Context) (bool, error) {
			st, err := n1.Status(ctx)
			if err != nil {
				return false, err
			}
			for _, n := range st.Nodes[1:] {
				if len(n.LinkList()) != 2 || !n.LinkList()[link].InUse || !n.Connected || string(n.LinkList()[1-link].State) != other {
					return false, fmt.Errorf("it has %+v", n)
				}
			}
			return true, nil
		}))
		return time.Since(began).Round(100 * time.Millisecond)
	}
	inUse(0, "good")
	first, stopFirst := u.guestOn(n1, "v")
	second, stopSecond := u.guestOn(n2, "v")

	u.must(u.lab.Cut(u.ctx, n1))
	t.Logf("traffic has moved after %s", inUse(1, "down"))
	u.awaitWrites(first, 20)
	u.awaitWrites(second, 20)
	u.comesToSay(n2, "traffic between n1 and n2 uses a fallback link")
	u.comesToSay(n2, "10.78.0.1:7370  fallback   yes     good")

	u.must(u.lab.Heal(u.ctx, n1))
	t.Logf("traffic has moved back after %s", inUse(0, "good"))
	u.awaitWrites(first, 20)
	t.Logf("the guests on n1 and n2 have waited for %s and %s", stopFirst(), stopSecond())
	u.hasLogged(n1, "event=link-restored")
}

// Goal: when two nodes with a witness lose each other on all links, both volumes go to the node that corosync's QDevice keeps, and it serves
// them when the other one is fenced.
func TestLinks_Split(t *testing.T) {
	t.Parallel()
	u := newPlay(t, 3*time.Minute, Options{SecondNetwork: true, Witness: true})
	n1, n2 := u.lab.Nodes[0], u.lab.Nodes[1]
	u.formWithVolume()
	u.must(u.lab.CreateVolume(u.ctx, "w"))
	u.must(u.lab.SetPrimary(u.ctx, "w", n2))
	u.comesToSay(n1, "is cut, n2 serves")
	u.says(n2, 0, "can stop", "node", "ok-to-stop", "--wait", "n1")
	u.guestOn(n1, "v")
	onV, stopV := u.guestOn(n2, "v")
	onW, stopW := u.guestOn(n2, "w")

	u.must(u.lab.CutSecond(u.ctx, n1))
	u.must(u.lab.Lose(u.ctx, n1, n2))
	u.must(u.lab.Lose(u.ctx, n2, n1))
	_, err := n2.AwaitPrimary(u.ctx, "v", "n2")
	u.must(err)
	u.awaitWrites(onV, 20)
	u.comesToSay(n1, "guests on n1 wait for volume v")
	u.kill(n1)
	u.awaitWrites(onV, 20)
	u.awaitWrites(onW, 20)
	t.Logf("the guests on n2 have waited for %s and %s", stopV(), stopW())
}
