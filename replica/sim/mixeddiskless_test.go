package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// deadDisk fails the data disk of one node of a healthy cluster, and expects all guests to continue. The
// node may then be fenced, or meet another fault. In the end it gets its disk back, or an empty one.
func (m *mixed) deadDisk(id uint64) {
	other := id%m.dataNodes + 1
	m.awaitHealthy(other)
	name := fmt.Sprint("fenced-", time.Since(m.history.start).Milliseconds())
	m.guests.takeLongest(id)
	m.guests.takeLongest(other)
	m.failDisk(id)
	time.Sleep(mostDisklessWait - stuckAfter)
	m.guests.mustContinue(mostDisklessWait, id, other)

	switch pick(m.fault, "then", "nothing", "fence", "reboot", "outage-of-other") {
	case "fence":
		m.fenceDiskless(id, other, name)
	case "reboot":
		m.tell("node %d starts again without its disk", id)
		m.c.Crash(id)
		m.start(id)
	case "outage-of-other":
		m.outage(m.fault.duration("off", 0, 2*time.Second), other)
	}
	if m.fault.oneIn("new-disk", 2) {
		m.tell("node %d gets a new disk", id)
		_, err := m.c.ReplaceDisk(id)
		m.c.must(err)
		m.watch.reached(diskReplaced)
		// Until it has its replica again, a second fault would be one too many for some of the checks.
		m.awaitHealthy(other)
		return
	}
	m.tell("the disk of node %d works again", id)
	m.c.RepairDisk(id)
}

// lostAndFound lets data disks stall, or a copy be mounted over one, while the nodes decide when to give their disks
// up and to take them back.
func (m *mixed) lostAndFound() {
	ids := []uint64{m.dataNode("node")}
	m.awaitHealthy(ids[0])
	how := pick(m.fault, "how", "stall", "stall-of-all", "copy", "copy-of-log")
	if how == "stall-of-all" {
		ids = nodesUpTo(m.dataNodes)
	}
	length := m.fault.duration("for", stuckAfter-time.Second, 3*stuckAfter)
	m.tell("nodes %d look after their data disks beside a %s, for %s", ids, how, length)
	defer m.mustServe.Store(m.mustServe.Swap(false))
	var stops []func() int
	for _, id := range ids {
		m.excuseDisk(id, length+mostDisklessWait)
		stops = append(stops, m.c.lookAfterDisk(id))
	}
	if strings.HasPrefix(how, "stall") {
		m.stall(length, ids...)
	} else {
		unmount := m.c.mountCopy(ids[0], how == "copy-of-log")
		time.Sleep(length)
		unmount()
		m.watch.reached(dataDirCovered)
	}
	for i, stop := range stops {
		if stop() > 0 {
			m.watch.stopped(ids[i])
			m.watch.reached(diskTakenBack)
		} else if !strings.HasPrefix(how, "stall") {
			m.t.Errorf("node %d has not noticed the copy", ids[i])
		}
	}
}

// failDisk returns when the node runs without its data disk.
func (m *mixed) failDisk(id uint64) {
	hang := m.fault.oneIn("hang", 2)
	m.tell("the disk of node %d fails; it hangs: %t", id, hang)
	defer m.mustServe.Store(m.mustServe.Swap(false))
	m.excuseDisk(id, mostDisklessWait)
	m.c.FailDisk(id, hang)
	m.watch.stopped(id)
}

// fenceDiskless activates an image on a diskless node, and then on another one while the first is
// unreachable. The write that the first has sent meanwhile must be refused.
func (m *mixed) fenceDiskless(id, other uint64, name string) {
	m.tell("node %d is unreachable, and its image is activated on node %d", id, other)
	res, err := m.c.Do(id, m.vol, createOp(name, volume.RequestID{}), time.Minute)
	if m.c.must(err); res.Err == volume.ENOSPC {
		return // a quota is in force
	}
	m.c.must(m.c.activate(id, name, time.Minute))
	m.c.Net.Isolate(id)
	late := make(chan volume.Errno, 1)
	go func() {
		res, _ := m.c.Do(id, m.vol, writeOp(res.Obj.After, 0, []byte("late")), time.Hour)
		late <- res.Err
	}()
	time.Sleep(11 * time.Second)
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	if _, err := m.c.Node(other).ClaimForMigration(ctx, "v", name, fmt.Sprint("node", id)); !errors.Is(err, replica.ErrSourceBlocked) {
		m.t.Errorf("a migration from the unreachable node %d: %v", id, err)
	}
	m.c.must(m.c.activate(other, name, time.Minute))
	m.c.Net.Rejoin(id)
	if errno := <-late; errno != volume.EFENCED && errno != volume.ENOSPC {
		m.t.Errorf("the late write of the diskless node %d: errno %d, want it refused", id, errno)
	}
	// The start fails, and the fence stays.
	m.c.must(m.c.Node(other).Deactivate(ctx, "v", name))
	wrote, err := m.c.Do(id, m.vol, writeOp(res.Obj.After, 0, []byte("next")), time.Minute)
	m.c.must(err)
	read, err := m.c.Do(other, m.vol, readOp(res.Obj.After, 0, 4), time.Minute)
	if m.c.must(err); len(read.Data) > 0 || wrote.Err == volume.OK {
		m.t.Errorf("after a failed start, a write of node %d has errno %d, and the image has %q", id, wrote.Err, read.Data)
	}
	m.watch.reached(disklessFenced)
}
