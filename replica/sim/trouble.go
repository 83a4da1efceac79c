package sim

import (
	"strings"
	"sync"
	"syscall"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
)

// trouble is what is wrong with a node's disk. The zero trouble is none.
type trouble struct {
	mu            sync.Mutex
	sync          time.Duration // what each sync of the log takes
	indirectWrite time.Duration // what each synced write of an object takes
	log           bool          // writes of the log fail
	logFull       bool          // the log is on a full device of its own, and gets no new segment
	read          string        // reads of files whose names begin so fail; "": none
	objects       error         // of writes of objects and checkpoints
	write         time.Duration // what each write of an object or a checkpoint takes
	largeCopy     time.Duration // what each write of 256 KiB or more takes in the copy for a move to another pool
	open          time.Duration // what opening each of them takes
	hangs         chan struct{} // if not nil the disk hangs from the next write of an object on, until it is closed
	hanging       bool          // it does
	standing      chan struct{} // everything waits; closed when it continues
	dead          chan struct{} // if not nil, every operation waits until it is closed, and then fails

	// These delays come where Apply's lock is free.
	apply       time.Duration // after each entry that a replica has applied
	partialRead time.Duration // of a read of an object that begins within a block

	prefetched bool // a volume has had ZFS cache a record

	indirectWrites delayedIndirectWrites
	times          diskTimes

	observe func(op, name string) // is called before each operation, and may delay it; may be nil
}

// delayedIndirectWrites lets the worst interleaving happen on ZFS: an indirect write that is in flight lands in the middle of a punch at an object's end. A
// disk has one indirect write in flight at a time.
type delayedIndirectWrites struct {
	mu            sync.Mutex
	hurry, landed chan struct{} // of the one that is in flight; nil: there is none
}

func (d *delayedIndirectWrites) delay(by time.Duration) {
	hurry := make(chan struct{}, 1)
	d.mu.Lock()
	d.hurry, d.landed = hurry, make(chan struct{})
	d.mu.Unlock()
	select {
	case <-time.After(by):
	case <-hurry:
	}
}

func (d *delayedIndirectWrites) land() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.landed != nil {
		close(d.landed)
	}
	d.hurry, d.landed = nil, nil
}

func (d *delayedIndirectWrites) inFlight() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.landed != nil
}

// rush returns when the indirect write in flight, if any, has been written.
func (d *delayedIndirectWrites) rush() {
	d.mu.Lock()
	hurry, landed := d.hurry, d.landed
	d.mu.Unlock()
	select {
	case hurry <- struct{}{}:
	default:
		return
	}
	select {
	case <-landed:
	case <-time.After(time.Second): // its write has failed
	}
}

// hook is for disk.Mem.OnOp.
func (t *trouble) hook(op, name string, off, n int64) error {
	t.mu.Lock()
	if observe := t.observe; observe != nil {
		t.mu.Unlock()
		observe(op, name)
		t.mu.Lock()
	}
	if dead := t.dead; dead != nil {
		t.mu.Unlock()
		<-dead
		return syscall.EIO
	}
	delay, indirectWrite, write, open, standing := t.sync, t.indirectWrite, t.write, t.open, t.standing
	partialRead, largeCopy := t.partialRead, t.largeCopy
	isVotes := strings.HasPrefix(name, group.VotesFile) // what a witness has for a log
	isLog := strings.HasPrefix(name, "log/") || isVotes
	var err error
	switch {
	case t.read != "" && op == "read" && strings.HasPrefix(name, t.read):
		err = syscall.EIO
	case isLog && t.logFull && op == "preallocate":
		err = syscall.ENOSPC
	case op != "write" && op != "writesync":
	case isLog && t.log:
		err = syscall.EIO
	case strings.HasPrefix(name, "volumes/"):
		err = t.objects
	}
	t.hanging = t.hangs != nil && (t.hanging || (op == "write" || op == "writesync") && strings.HasPrefix(name, "volumes/"))
	if t.hanging && (op == "write" || op == "writesync" || op == "sync") {
		standing = t.hangs
	}
	t.prefetched = t.prefetched || op == "prefetch"
	var end time.Time
	if t.times != (diskTimes{}) {
		end = t.times.submit(op, name, off, n)
	}
	t.mu.Unlock()
	time.Sleep(time.Until(end))
	if standing != nil {
		<-standing
	}
	if delay > 0 && (op == "writesync" && isLog || op == "sync" && isVotes) {
		time.Sleep(delay)
	}
	if indirectWrite > 0 && op == "writesync" && !isLog {
		t.indirectWrites.delay(indirectWrite)
	}
	if op == "sync" && n > 0 && !isLog {
		t.indirectWrites.land()
	}
	if write > 0 && op == "write" && !isLog {
		time.Sleep(write)
	}
	if op == "write" && n >= 256<<10 && strings.Contains(name, datadir.RebuildsDir+"/") {
		time.Sleep(largeCopy)
	}
	if op == "punchend" {
		t.indirectWrites.rush()
	}
	if op == "read" && off%disk.BlockBytes != 0 && strings.Contains(name, "/objects/") {
		time.Sleep(partialRead)
	}
	if open > 0 && op == "open" && !isLog {
		time.Sleep(open)
	}
	return err
}

func (t *trouble) hasPrefetched() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.prefetched
}

// delayApply is called after each entry that the node's replicas apply.
func (t *trouble) delayApply() {
	t.mu.Lock()
	delay := t.apply
	t.mu.Unlock()
	time.Sleep(delay)
}

func (t *trouble) pause() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.standing == nil {
		t.standing = make(chan struct{})
	}
}

func (t *trouble) resume() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.standing != nil {
		close(t.standing)
		t.standing = nil
	}
}

// set changes what is wrong.
func (t *trouble) set(change func(t *trouble)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(t)
}

// fails reports whether something is wrong that makes operations fail.
func (t *trouble) fails() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.log || t.read != "" || t.objects != nil
}

// clear ends all but a pause.
func (t *trouble) clear() {
	t.set(func(t *trouble) {
		t.sync, t.log, t.read, t.objects, t.write, t.open, t.indirectWrite = 0, false, "", nil, 0, 0, 0
		t.apply, t.partialRead, t.largeCopy, t.logFull = 0, 0, 0, false
	})
}
