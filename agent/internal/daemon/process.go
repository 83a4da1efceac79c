package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/internal/thin"
	"trinas/agent/journal"
	"trinas/agent/notify"
	"trinas/replica"
)

// process is what outlives a run of the agent. A process has several runs if the node loses its data
// disk or gets it back. A new process would not do: one whose thread waits for a disk can neither exit
// nor execute another program, and systemd would not start the next one.
//
// Nothing here may refer to a run that has ended, because that would keep its node's tables in memory.
type process struct {
	options Options
	ring    *journal.Ring
	log     *slog.Logger
	systemd *notify.Systemd
	started time.Time

	current       atomic.Pointer[daemon]
	inherited     func() ([]net.Listener, error) // systemd's sockets, which only the first call finds
	controlSocket controlSocket
	eventsLoaded  bool
	dataDisk      replica.DataDisk
	crashes       crashLog
	thinPools     *thin.Watcher
}

func newProcess(o Options) *process {
	ring := journal.NewRing(o.Config.Node.Name)
	log := slog.New(ring.Over(o.Log.Handler()))
	p := &process{options: o, ring: ring, log: log, systemd: notify.New(log), started: time.Now(),
		thinPools: thin.NewWatcher("/", queryThinPool),
		inherited: sync.OnceValues(func() ([]net.Listener, error) { return notify.Listeners("nfs") })}
	// The runtime directory belongs to the agent of the unit, or else to the one with the default control socket.
	if _, inUnit := dataHelper(); inUnit || o.Config.Control.Socket == config.Socket {
		p.crashes.dir = filepath.Dir(config.Socket)
	}
	return p
}

// nextRun is the error with which a run asks for another one.
type nextRun struct {
	diskFailure error   // why the next run is diskless; nil: it uses the data directory
	opened      *daemon // that run, if it has opened its node already
}

func (*nextRun) Error() string { return "the agent continues with another run" }

// runAll calls Run, and that of each run that follows.
func (d *daemon) runAll(ctx context.Context) error {
	if d.options.OwnsProcess {
		stopTuning := d.process.startTuning()
		defer stopTuning()
	}
	if err := d.prepareOwnDirs(); err != nil {
		return err
	}
	unlock, err := lockStateDir(d.config.StateDir)
	if err != nil {
		return err
	}
	defer unlock()
	defer d.controlSocket.close() // the last run may have left it open for a next run that never starts
	for {
		var next *nextRun
		if err := d.Run(ctx); !errors.As(err, &next) {
			return err
		}
		if ctx.Err() != nil {
			if next.opened != nil {
				waitAtMost(abandonTimeout, func(context.Context) { next.opened.dropNode() })
			}
			return nil
		}
		if next.opened != nil {
			d = next.opened
		} else {
			d = d.newRun(d.host().Config.DataDir, next.diskFailure) // init or join may have chosen another directory
		}
		d.current.Store(d)
		d.startPulse() // systemd's watchdog is running already
	}
}

// lockStateDir takes the state directory for this agent alone. If it cannot be used, the node reports
// that as a problem.
func lockStateDir(dir string) (unlock func(), err error) {
	if dir == "" || os.MkdirAll(dir, 0o700) != nil {
		return func() {}, nil
	}
	lock, err := datadir.Exclusive(dir)
	switch {
	case errors.Is(err, datadir.ErrInUse):
		return nil, fmt.Errorf("state_dir %s is %w: another agent or a trinas wipe has it: stop that first", dir, datadir.ErrInUse)
	case err != nil:
		return func() {}, nil
	}
	return func() { _ = lock.Release() }, nil // closing a directory loses nothing
}

// inheritedSockets returns copies of the sockets from systemd. The originals stay open, so that clients
// wait between two runs instead of being refused.
func (p *process) inheritedSockets() (copies []net.Listener, err error) {
	sockets, err := p.inherited()
	for _, l := range sockets {
		l, err := copyListener(l)
		if err != nil {
			return nil, fmt.Errorf("use a socket from systemd: %w", err)
		}
		copies = append(copies, l)
	}
	return copies, err
}

// copyListener returns a second listener on the same socket. Closing one leaves the other open.
func copyListener(l net.Listener) (net.Listener, error) {
	file, err := l.(interface{ File() (*os.File, error) }).File()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return net.FileListener(file)
}
