package inside

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
)

// A moment is an event after which the power is cut, within a random delay.
type moment struct {
	name     string
	maxDelay time.Duration
	await    func(context.Context) error
}

// workload is the running guests of a round.
type workload struct {
	*round
	spare *lab.Node // has no guests
	fail  context.CancelCauseFunc
	begun chan step    // is offered each step, just before it is taken
	turn  sync.RWMutex // shared during a step; held for a copy, which a snapshot would keep from bypassing the log
}

func (w *workload) moments() []moment {
	batchedCopy := moment{"a batched copy", 300 * time.Millisecond, w.startBatchedCopy}
	if os.Getenv("batched") == "true" {
		return []moment{batchedCopy}
	}
	return []moment{
		batchedCopy,
		{"a checkpoint", 200 * time.Millisecond, w.awaitCheckpoint},
		{"a resync", 2 * time.Second, w.causeResync},
		{"a merge", 200 * time.Millisecond, w.awaitMerge},
		{"a discard", 50 * time.Millisecond, w.awaitStep(func(s step) bool { return s.action == discard || s.action == truncate })},
		{"a snapshot", 100 * time.Millisecond, w.awaitStep(func(s step) bool { return s.snapshot != "" })},
		{"a copy", time.Second, w.startCopy},
		{"a write", 100 * time.Millisecond, w.awaitStep(func(s step) bool { return s.action == write })},
	}
}

// workUntilMoment starts the guests, and returns when the power is to be cut. The moments take turns.
func (r *round) workUntilMoment(ctx context.Context) (report string, err error) {
	r.say("the guests start")
	order := r.random.Perm(nodes)
	w := &workload{round: r, spare: r.lab.Nodes[order[2]], begun: make(chan step)}
	ctx, w.fail = context.WithCancelCause(ctx)
	for i, g := range r.guests {
		g.moveTo(r.lab.Nodes[order[i%2]])
	}
	w.emptyCopy(ctx, r.guests[batchGuest])
	if w.emptyCopy(ctx, r.guests[copyGuest]); r.boot == 0 {
		w.copyImage(ctx, func() {}) // a node's first indirect write needs all nodes, and causeResync stops one
	}
	go w.runGuest(ctx, r.guests[nbdGuest])
	go w.runGuest(ctx, r.guests[nfsGuest])
	if err := w.awaitSteps(ctx, 40+r.random.IntN(60)); err != nil {
		return "", err
	}
	m := w.moments()[r.boot%len(w.moments())]
	r.say("waiting for %s", m.name)
	if err := m.await(ctx); err != nil {
		return "", errors.Join(context.Cause(ctx), err)
	}
	delay := time.Duration(r.random.Int64N(int64(m.maxDelay))).Round(time.Millisecond)
	time.Sleep(delay)
	return fmt.Sprintf("%v into %s", delay, m.name), cmp.Or(context.Cause(ctx), r.expectNoDamage())
}

func (w *workload) runGuest(ctx context.Context, g *guest) {
	for ctx.Err() == nil {
		w.turn.RLock()
		w.takeStep(ctx, g)
		w.turn.RUnlock()
	}
}

func (w *workload) takeStep(ctx context.Context, g *guest) {
	select {
	case w.begun <- g.model.next():
	default:
	}
	if err := g.takeStep(ctx); err != nil {
		w.fail(err)
	}
}

func (w *workload) awaitStep(matches func(step) bool) func(context.Context) error {
	return func(ctx context.Context) error {
		for {
			select {
			case s := <-w.begun:
				if matches(s) {
					return nil
				}
			case <-ctx.Done():
				return fmt.Errorf("the guests have stopped: %w", context.Cause(ctx))
			}
		}
	}
}

// copyImage fills the image that emptyCopy has left, while the other guests and the merges rest. It fails unless its
// large writes bypass the log. They do not in a volume's first moments, or while a secondary lags, so it tries again.
func (w *workload) copyImage(ctx context.Context, atLargeWrites func()) {
	const tries = 4
	w.turn.Lock()
	defer w.turn.Unlock()
	for range tries {
		if w.awaitNoMerges(ctx); w.copyOnce(ctx, atLargeWrites) || ctx.Err() != nil {
			return
		}
		w.emptyCopy(ctx, w.guests[copyGuest])
	}
	w.fail(errors.New("no write of the copy has bypassed the log: adapt copyRange to the agent's rules"))
}

func (w *workload) copyOnce(ctx context.Context, atLargeWrites func()) (bypassed bool) {
	w.say("a copy begins")
	for n := 0; n < copySteps-1 && ctx.Err() == nil; n++ {
		if n == 1 {
			atLargeWrites()
		}
		if w.takeStep(ctx, w.guests[copyGuest]); n >= 1 {
			intents, _ := filepath.Glob(filepath.Join(w.lab.Dir, "*/data/volumes/*/claims/*"))
			bypassed = bypassed || len(intents) > 0
		}
	}
	return bypassed
}

func (w *workload) awaitNoMerges(ctx context.Context) {
	if err := w.awaitMetric(ctx, "trinas_volume_merge_backlog_layers", func(_ string, layers float64) bool { return layers == 0 }); err != nil {
		w.fail(err)
	}
}

// emptyCopy skips the rest of the last copy, and creates its image again.
func (w *workload) emptyCopy(ctx context.Context, g *guest) {
	for g.model.next().action != recreate {
		g.model.advance()
	}
	w.takeStep(ctx, g)
}

// startCopy returns when a copy has come to the writes that bypass the log.
func (w *workload) startCopy(ctx context.Context) error {
	reached, reach := context.WithCancel(ctx)
	go w.copyImage(ctx, reach)
	<-reached.Done()
	return ctx.Err()
}

// causeResync kills the spare node's agent, lets it miss some steps and a copy, and starts it again.
func (w *workload) causeResync(ctx context.Context) error {
	before, err := w.spare.Events("resync-begin")
	if err := cmp.Or(err, w.spare.Crash(ctx)); err != nil {
		return err
	}
	if err := w.awaitSteps(ctx, 20); err != nil {
		return err
	}
	w.copyImage(ctx, func() {})
	w.say("%s returns", w.spare.Name)
	if err := w.spare.Launch(ctx); err != nil {
		return err
	}
	return await(ctx, w.spare, "a resync", func() error {
		if count, err := w.spare.Events("resync-begin"); err != nil || count > before {
			return err
		}
		return errors.New("none has begun")
	})
}

func (w *workload) awaitSteps(ctx context.Context, count int) error {
	return w.awaitStep(func(step) bool { count--; return count == 0 })(ctx)
}

// awaitMerge returns when the primary has just merged some blocks.
func (w *workload) awaitMerge(ctx context.Context) error {
	merged := map[string]float64{}
	return w.awaitMetric(ctx, "trinas_merged_bytes_total", func(primary string, bytes float64) bool {
		before, known := merged[primary]
		merged[primary] = bytes
		return known && bytes > before
	})
}

// awaitMetric waits for a value of one of the primary's metrics.
func (w *workload) awaitMetric(ctx context.Context, name string, isWanted func(primary string, value float64) bool) error {
	n := w.guests[copyGuest].node
	return await(ctx, n, name, func() error {
		primary, err := n.AwaitPrimary(ctx, volumeName, "n1", "n2", "n3")
		if err != nil {
			return err
		}
		value, err := w.lab.Node(primary).Metric(ctx, name)
		if err == nil && !isWanted(primary, value) {
			err = fmt.Errorf("it is %g on %s", value, primary)
		}
		return err
	})
}

// awaitCheckpoint returns when a node creates a file in its replica's directory. A checkpoint does that
// after it has synced the objects.
func (w *workload) awaitCheckpoint(ctx context.Context) error {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return err
	}
	events := os.NewFile(uintptr(fd), "the events of the replicas' directories")
	context.AfterFunc(ctx, func() { events.Close() })
	dirs, _ := filepath.Glob(filepath.Join(w.lab.Dir, "*/data/volumes/*"))
	for _, dir := range dirs {
		if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE); err != nil {
			return fmt.Errorf("watch %s: %w", dir, err)
		}
	}
	_, err = events.Read(make([]byte, blockBytes))
	return err
}
