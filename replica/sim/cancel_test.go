package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// stallCommits makes node 1 the primary of vol, and slows the entries of all groups to the given rate.
// Heartbeats and calls pass them, so the primaries stay in office.
func (c *Cluster) stallCommits(vol volume.ID, bytesPerSecond int) {
	c.awaitReplicas(vol, 3)
	c.Transfer(vol, 1)
	time.Sleep(time.Second)
	c.Net.SetWeather(Weather{Delay: 1, MaxDelay: time.Microsecond}) // messages do not queue behind each other
	c.Net.SetRate(bytesPerSecond)
}

// nodeCalls has a call for each method of Node that takes a context, but for nodeCallsElsewhere. It
// expects the volume v with the image f, which has the snapshot s.
func nodeCalls(n *replica.Node, vol volume.ID, f volume.Attr) map[string]func(ctx context.Context) {
	type ctx = context.Context
	paths, client := []string{"f"}, netip.MustParsePrefix("192.0.2.0/24")
	part := replica.SnapshotPart{Volume: vol, Files: []volume.FileRef{{File: f.File, Gen: f.Gen}}}
	do := func(c ctx, op volume.Op) { _ = n.Do(c, vol, &op, new(volume.Result)) }
	return map[string]func(ctx){
		"Do":                   func(c ctx) { do(c, writeOp(f, 0, make([]byte, 4096))) },
		"Do/large":             func(c ctx) { do(c, writeOp(f, 512, make([]byte, 256<<10))) },
		"Do/read":              func(c ctx) { do(c, readOp(f, 0, 4096)) },
		"Do/create":            func(c ctx) { do(c, createOp("new", volume.RequestID{})) },
		"Activate":             func(c ctx) { _ = n.Activate(c, "v", "f") },
		"Claim":                func(c ctx) { _, _ = n.Claim(c, "v", "f") },
		"TakeOver":             func(c ctx) { _, _ = n.TakeOver(c, "v", "f", []string{"node3"}) },
		"Deactivate":           func(c ctx) { _ = n.Deactivate(c, "v", "f") },
		"ImageState":           func(c ctx) { _, _ = n.ImageState(c, "v", "f") },
		"RequireNBD":           func(c ctx) { _ = n.RequireNBD(c, vol) },
		"RequireBadBlockMarks": func(c ctx) { _ = n.RequireBadBlockMarks(c, vol) },
		"Attach":               func(c ctx) { _, _ = n.Attach(c, vol, f.File, f.Gen, nil) },
		"MakeDirectories":      func(c ctx) { _ = n.MakeDirectories(c, "v", []string{"images/100"}) },
		"TakeSnapshot":         func(c ctx) { _ = n.TakeSnapshot(c, "v", "t", paths) },
		"CatchUp":              func(c ctx) { _ = n.CatchUp(c) },
		"SnapshotAcross":       func(c ctx) { _ = n.SnapshotAcross(c, "u", []replica.SnapshotPart{part, part}) },
		"Rollback":             func(c ctx) { _ = n.Rollback(c, "v", "s", paths, true) },
		"DeleteSnapshot":       func(c ctx) { _ = n.DeleteSnapshot(c, "v", "s", paths) },
		"CloneImage":           func(c ctx) { _ = n.CloneImage(c, "v", "f", "s", "clone") },
		"OpenSnapshot":         func(c ctx) { _, _ = n.OpenSnapshot(c, "v", "s", "f") },
		"DeleteSnapshots":      func(c ctx) { _ = n.DeleteSnapshots(c, "v", "f") },
		"Snapshots":            func(c ctx) { _, _ = n.Snapshots(c, "v", "f", true) },
		"Changes":              func(c ctx) { _, _ = n.Changes(c, "v", "f", "", "s", 0) },
		"ChangesBetween":       func(c ctx) { _, _ = n.ChangesBetween(c, vol, volume.SnapshotRef{}, volume.SnapshotRef{}, 0) },
		"SnapshotsNamed":       func(c ctx) { _, _ = n.SnapshotsNamed(c, vol, "s") },
		"ClosestSnapshot":      func(c ctx) { _, _ = n.ClosestSnapshot(c, vol, volume.SnapshotRef{}, []string{"s"}) },
		"NewToken":             func(c ctx) { _, _ = n.NewToken(c, "") },
		"ReplaceToken":         func(c ctx) { _, _ = n.ReplaceToken(c, "node3") },
		"RenewKeys":            func(c ctx) { _ = n.RenewKeys(c) },
		"Keys":                 func(c ctx) { n.Keys(c) },
		"Survive":              func(c ctx) { _, _ = n.Survive(c, []string{"node3"}, nil, false) },
		"AwaitVoter":           func(c ctx) { _ = n.AwaitVoter(c) },
		"SetAddress":           func(c ctx) { _ = n.SetAddress(c, "node3", "node3:7370") },
		"RetryReplica":         func(c ctx) { _ = n.RetryReplica(c, "v") },
		"RebuildReplica":       func(c ctx) { _ = n.RebuildReplica(c, "v", false) },
		"CreateVolume":         func(c ctx) { _, _ = n.CreateVolume(c, "w", 0) },
		"CreateVolumeIn":       func(c ctx) { _, _ = n.CreateVolumeIn(c, "x", 0, "hdd") },
		"AddPool":              func(c ctx) { _ = n.AddPool(c, "hdd", PoolPath("hdd")) },
		"MovePool":             func(c ctx) { _ = n.MovePool(c, "hdd", PoolPath("new")) },
		"RemovePool":           func(c ctx) { _ = n.RemovePool(c, "hdd") },
		"RebuildPool":          func(c ctx) { _, _ = n.RebuildPool(c, "hdd", "") },
		"DeleteVolume":         func(c ctx) { _ = n.DeleteVolume(c, "v") },
		"MoveVolume":           func(c ctx) { _ = n.MoveVolume(c, "v", "node3", "node4") },
		"RemoveNode":           func(c ctx) { _ = n.RemoveNode(c, "node3") },
		"SetReplicas":          func(c ctx) { _ = n.SetReplicas(c, "v", 1) },
		"Allow":                func(c ctx) { _ = n.Allow(c, "v", volume.Rule{Client: client}) },
		"Deny":                 func(c ctx) { _ = n.Deny(c, "v", client) },
		"Rule":                 func(c ctx) { _, _, _ = n.Rule(c, vol, client.Addr()) },
		"PrepareNewDisk":       func(c ctx) { _ = n.PrepareNewDisk(c, disk.NewMem(1).FS()) },
		"WatchDataDisk":        func(c ctx) { _ = n.WatchDataDisk(c) },
		"AwaitDataDisk": func(c ctx) {
			n.AwaitDataDisk(c, func() (replica.Membership, error) { return replica.Membership{}, replica.ErrNoIdentity }, nil)
		},
		"DiskNeed":          func(c ctx) { n.DiskNeed(c) },
		"Mute":              func(c ctx) { _, _ = n.Mute(c, "node-down", time.Hour) },
		"Unmute":            func(c ctx) { _ = n.Unmute(c, "node-down") },
		"AnnounceShutdown":  func(c ctx) { n.AnnounceShutdown(c) },
		"StopBlockers":      func(c ctx) { _, _ = n.StopBlockers(c, "node3") },
		"Service":           func(c ctx) { _, _ = n.Service(c, "v") },
		"AwaitService":      func(c ctx) { _, _ = n.AwaitService(c, "v") },
		"Unprotected":       func(c ctx) { n.Unprotected(c) },
		"UnlessCutOff":      func(c ctx) { _ = n.UnlessCutOff(c, "v", func(c ctx) error { return n.Activate(c, "v", "f") }) },
		"Status":            func(c ctx) { n.Status(c) },
		"Ask":               func(c ctx) { _, _ = n.Ask(c, "node3", "topic", nil) },
		"Ping":              func(c ctx) { _ = n.Ping(c, 3, "node3:7370", nil) },
		"Probe":             func(c ctx) { n.Probe(c) },
		"Present":           func(c ctx) { n.Present(c) },
		"Gather":            func(c ctx) { n.Gather(c) },
		"SetQuota":          func(c ctx) { _ = n.SetQuota(c, "v", 1<<30, true) },
		"ChangeSetting":     func(c ctx) { _ = n.ChangeSetting(c, "v", "key", "value") },
		"Configure":         func(c ctx) { _, _ = n.Configure(c, "v", "trash", "2h") },
		"SetTrash":          func(c ctx) { _ = n.SetTrash(c, "v", time.Hour) },
		"Usage":             func(c ctx) { _, _, _ = n.Usage(c, vol, func(_, _ string) bool { return true }) },
		"Verify":            func(c ctx) { _ = n.Verify(c, "v", replica.VerifyRequest{}) },
		"ChoosePrimary":     func(c ctx) { _ = n.ChoosePrimary(c, "v", "node3") },
		"Transfer":          func(c ctx) { _ = n.Transfer(c, "v", "node3") },
		"ClaimForMigration": func(c ctx) { _, _ = n.ClaimForMigration(c, "v", "f", "node2") },
		"HandOver":          func(c ctx) { _ = n.HandOver(c) },
	}
}

// nodeCallsElsewhere are covered by another row: deprecated aliases, and methods that a row calls.
var nodeCallsElsewhere = []string{"Welcomed", "KnowDisks", "MakeFolders", "Call", "PrepareNewDiskAcceptingLoss"}

// Goal: a new method of Node that takes a context cannot escape TestNode_CallsEndWithTheirContext.
func TestNode_AllCallsAreListed(t *testing.T) {
	calls := nodeCalls(nil, 0, volume.Attr{})
	for m := range reflect.TypeFor[*replica.Node]().Methods() {
		takesContext := m.Type.NumIn() > 1 && m.Type.In(1) == reflect.TypeFor[context.Context]()
		if takesContext && calls[m.Name] == nil && !slices.Contains(nodeCallsElsewhere, m.Name) {
			t.Errorf("add Node.%s to nodeCalls", m.Name)
		}
	}
}

// Goal: every method of Node returns when its context ends, although the primary cannot commit. That
// holds on the primary, on a secondary and on a node without a replica, and also behind an earlier
// call of the same kind that keeps waiting.
func TestNode_CallsEndWithTheirContext(t *testing.T) {
	t.Parallel()
	for _, through := range []uint64{1, 2, 4} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 62, 3)
			vol := c.Volume("v")
			c.Join("node4", c.token())
			f := c.create(vol, "f")
			c.writeSlots(1, vol, f, 2, 0)
			c.must(c.Node(1).TakeSnapshot(context.Background(), "v", "s", []string{"f"}))
			time.Sleep(3 * time.Second)
			c.stallCommits(vol, 1)

			var running sync.WaitGroup
			start := func(name string, call func(context.Context), limit time.Duration) {
				running.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), limit)
					defer cancel()
					began := time.Now()
					if call(ctx); time.Since(began) > limit {
						t.Errorf("%s through node %d has returned after %s, with a limit of %s", name, through, time.Since(began), limit)
					}
				})
			}
			calls := nodeCalls(c.Node(through), vol, f)
			last := map[string]func(context.Context){} // these could end the stall
			for _, name := range []string{"Transfer", "ChoosePrimary", "HandOver"} {
				last[name] = calls[name]
				delete(calls, name)
			}
			for _, limit := range []time.Duration{2 * time.Second, 200 * time.Millisecond} {
				for name, call := range calls {
					start(name, call, limit)
				}
				time.Sleep(100 * time.Millisecond)
			}
			running.Wait()
			if _, err := c.Do(1, vol, writeOp(f, 0, pattern(0)), time.Second); err == nil || c.Primary(vol) != 1 {
				t.Fatalf("node 1 was meant to lead without committing: %v", err)
			}
			for name, call := range last {
				start(name, call, 200*time.Millisecond)
			}
			running.Wait()
		})
	}
}

// Goal: a write whose caller has given up never undoes a later write. Method: the first write covers
// part of a block of a snapshot, and its caller gives up while the primary reads the rest.
func TestAbandonedWrite_DoesNotOvertake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 63, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 1, 0)
		c.must(c.Node(1).TakeSnapshot(context.Background(), "v", "s", []string{"f"}))
		c.awaitUpToDate(vol)
		c.Transfer(vol, 1)
		c.nodes[0].trouble.set(func(t *trouble) { t.partialRead = 500 * time.Millisecond })

		if _, err := c.Do(2, vol, writeOp(f, 0, bytes.Repeat([]byte{1}, 512)), 50*time.Millisecond); !errors.Is(err, ErrTimeout) {
			t.Fatalf("the first write: %v, want a timeout", err)
		}
		newer := bytes.Repeat([]byte{2}, blockBytes)
		if res, err := c.Do(2, vol, writeOp(f, 0, newer), 100*time.Millisecond); err != nil || res.Err != volume.OK {
			t.Fatalf("the second write: %v, errno %d", err, res.Err)
		}
		time.Sleep(2 * time.Second)
		if res, err := c.Do(1, vol, readOp(f, 0, blockBytes), time.Second); err != nil || !bytes.Equal(res.Data, newer) {
			t.Errorf("the block does not have the second write: %v, errno %d", err, res.Err)
		}
	})
}

// Goal: abandoned writes that are in the log take effect with the bytes that they had, although their
// caller reuses its buffers, and release their tickets.
func TestAbandonedWrite_KeepsItsBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 64, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.stallCommits(vol, 128<<10)
		for slot, through := range []uint64{1, 2} {
			op := writeOp(f, uint64(slot)*65536, pattern(slot))
			if _, err := c.Do(through, vol, op, 100*time.Millisecond); !errors.Is(err, ErrTimeout) {
				t.Fatalf("write through node %d: %v, want a timeout", through, err)
			}
			clear(op.Data)
		}
		c.Net.SetRate(0)
		time.Sleep(5 * time.Second)
		c.readSlots(vol, f, 2)
		c.writeSlots(1, vol, f, 4, 1)
		c.sameEverywhere(vol)
	})
}

// Goal: operations of any kind that wait on a primary leave calls free for the resync or the repair that
// they may be waiting for. The transport allows 1,024 calls to a node.
func TestForwardedOperations_LeaveCallsFree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const each = 1100
		c := New(t, 65, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.stallCommits(vol, 1)
		var sent atomic.Int64
		c.Net.Listen(listener{call: func(from, _ uint64, request []byte) {
			if from == 2 && request[0] == callDo {
				sent.Add(1)
			}
		}})
		var clients sync.WaitGroup
		for i := range each {
			for _, op := range []volume.Op{writeOp(f, uint64(i), []byte{1}), createOp(fmt.Sprint(i), volume.RequestID{})} {
				clients.Go(func() { _, _ = c.Do(2, vol, op, time.Second) })
			}
		}
		time.Sleep(500 * time.Millisecond)
		if n := sent.Load(); n < 512 || n > 1024/16*15 {
			t.Errorf("%d operations wait on the primary", n)
		}
		if res, err := c.Do(2, vol, readOp(f, 0, 1), 100*time.Millisecond); err != nil || res.Err != volume.OK {
			t.Errorf("a read beside them: %v, errno %d", err, res.Err)
		}
		clients.Wait()
	})
}
