package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/drill"
	"trinas/agent/ha"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/ask"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/monitor"
	"trinas/agent/internal/power"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/report"
	"trinas/agent/internal/space"
	"trinas/agent/web"
	"trinas/nfsgw"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/disk"
)

// daemon is one run of the agent. Run starts its parts in the order of the fields; Close stops
// them in reverse.
type daemon struct {
	*process
	config  config.Config
	version string
	pprof   string      // address, "": none
	files   disk.FS     // the data directory
	revoked atomic.Bool // this run may no longer use files

	diskFailure error        // why this run is diskless; nil: it is not
	ending      chan error   // ends Run; capacity 1
	successor   chan *daemon // ends a diskless Run, for one that has opened the data directory

	hasFallback bool           // this run uses the data disk, and the next one could do without it
	diskSteps   sync.WaitGroup // the steps of the start that use the data disk (onDisk)
	offline     *replica.Node  // the node from its opening on; it serves once it is in services

	// A node without an identity may change config.DataDir and files, under entering and mu.
	configFile string // Options.ConfigFile
	defaultDir string // the data directory that counts as not chosen; tests change it

	lock     *datadir.Lock
	profiles *webServer
	metrics  *webServer
	nfs      []net.Listener // the node's own; the gateway's once it serves
	further  []string       // addresses for other hosts, which the gateway opens
	nbd      []net.Listener // for guests' disks; those of disks once it serves
	diskPath string         // where QEMU finds them; "": nowhere
	control  *control.Server
	watchdog *watchdog
	gateway  *nfsgw.Server
	throttle drill.Throttle
	drills   *drill.Host
	lease    time.Duration // of drills; tests shorten it
	hung     bool          // the disk does not answer: nothing that needs it can be waited for

	alerts   atomic.Pointer[alert.Monitor] // once there is a node
	handlers ask.Handlers                  // for the requests of agents; never changes
	reporter *report.Agent                 // never changes

	// member receives the services once the data directory has an identity: at the start, or through Init or
	// Join.
	member chan *services
	// background has the goroutines that run beside Run, such as those for Proxmox's invitations. stopBackground
	// ends them.
	background     sync.WaitGroup
	haRules        ha.Watcher
	hungGuests     ha.HungGuests
	nextStart      preflight.Watcher
	stayedOff      power.StayedOff
	released       atomic.Bool // no disk is still active here from an earlier boot
	risks          atomic.Pointer[[]replica.Problem]
	stopBackground context.CancelFunc
	// entering is held by Init and Join, so that only one of them creates the identity.
	entering sync.Mutex
	founded  bool // by Init; set before member has the services

	changingPool sync.Mutex // held while a pool gets a directory; never waited for

	growth atomic.Pointer[space.History] // set once the node serves guests

	mu           sync.Mutex
	state        string
	lacks        error                 // why there is no data directory yet
	joinError    string                // why the last automatic join has failed
	removed      *replica.RemovedError // the directory is a former member's
	limits       config.Limits         // the limits with which the node was opened
	services     *services             // once there is a node
	servingDisks *drive.Server         // services.disks, once it serves a socket
	serving      *nfsgw.Server         // gateway, while it serves
	load         *monitor.Monitor      // once there is a node
	drilled      *drill.Host           // drills, while it accepts requests
	page         *web.Server           // while it serves
	unserved     map[string]error      // why metrics.listen or web.listen is not served
}

// The control server finds these by type assertion, so a changed method would disable requests silently.
var _ interface {
	control.Agent
	control.SetupAgent
	control.DisklessAgent
	control.LossAcceptingAgent
	control.FileAgent
	control.ProtectingAgent
	control.MirroringAgent
	control.PoolAgent
	control.ReportingAgent
} = (*daemon)(nil)

var _ interface {
	control.ActivationLister
	control.MigrationTarget
	control.PoolCluster
} = (*imageusers.Node)(nil)

// newDaemon returns the first run of a process.
func newDaemon(o Options) *daemon {
	d := newProcess(o).newRun(o.Config.DataDir, nil)
	d.current.Store(d)
	return d
}

func (p *process) newRun(dataDir string, diskFailure error) *daemon {
	o := p.options
	o.Config.DataDir = dataDir
	d := &daemon{
		process: p, config: o.Config, version: o.Version, pprof: o.Pprof,
		diskFailure: diskFailure, ending: make(chan error, 1), successor: make(chan *daemon),
		configFile: o.ConfigFile, defaultDir: config.Default().DataDir,
		unserved: map[string]error{}, member: make(chan *services, 1), state: "starting", lease: cmp.Or(o.DrillLease, drill.LeaseTime),
	}
	d.files = d.filesIn(o.Config.DataDir)
	d.reporter = d.newReporter()
	d.handlers = d.newHandlers()
	return d
}

// filesIn returns the files of a data directory, as this run uses them.
func (d *daemon) filesIn(dir string) disk.FS {
	return d.throttle.Over(d.tree(dir), replica.LogDir)
}

// tree returns the files of the data directory or of a pool.
func (d *daemon) tree(dir string) disk.FS {
	return revocable{d.thinPools.Over(disk.OS(dir)), &d.revoked}
}

// Run starts the agent, waits until ctx ends or a part of it fails, and stops it. It returns nil only after a
// requested stop, and a *nextRun if the process is to continue.
func (d *daemon) Run(ctx context.Context) (err error) {
	defer func() {
		if ctx.Err() != nil {
			d.crashes.stopping()
		}
		if errors.As(err, new(*nextRun)) {
			d.makeWay()
		} else {
			err = errors.Join(err, d.Close())
		}
	}()
	beside, stop := context.WithCancel(ctx)
	d.stopBackground = stop
	d.warnOfConfig()

	if d.diskFailure == nil {
		_, d.hasFallback = d.savedMember()
	}
	if d.diskFailure == nil && d.offline == nil {
		if err := d.takeDataDir(ctx); err != nil || ctx.Err() != nil {
			return err
		}
	}
	if err := d.checkNotMoved(); err != nil {
		return err
	}
	if err := d.serveProfiles(); err != nil {
		return err
	}
	if err := d.listenNFS(); err != nil {
		return err
	}
	d.listenNBD()
	if err := d.openNodeWhenItFits(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	d.haveDataDir()
	// A member serves the control API only once its parts have started. Before that, it would tell the plugin
	// that it has no NFS.
	if d.currentNode() != nil {
		_, err = d.controlSocket.open(d.config.Control.Socket)
	} else {
		err = d.serveControl()
	}
	if err != nil {
		return err
	}
	d.serveMetrics()
	d.awaitInvitation(beside)
	s, err := d.waitForMembership(ctx)
	if s == nil {
		return err
	}
	node := s.node
	d.keepAddress(beside, node)
	d.keepLinks(beside, node)
	d.watchNextStart(beside, node)
	if err := d.keepEvents(beside); err != nil {
		return err
	}
	if err := d.startMonitor(s); err != nil {
		return err
	}
	if err := d.watchHealth(beside, node); err != nil {
		return err
	}
	gatewayFailed, err := d.serveGuests(beside, s)
	if err != nil {
		return err
	}
	if err := d.serveControl(); err != nil {
		return err
	}
	d.servePage(node)
	d.crashes.started(d.isDrilling())
	d.watchHost(beside, node)
	d.setState(control.Running)
	d.startPulse()
	d.background.Go(func() { d.readyWhenServing(beside, node) })
	diskFailed := make(chan error, 1)
	if d.diskFailure != nil {
		go d.awaitDisk(beside, node) // it may hang, so nothing waits for it
		d.background.Go(func() { d.endWhenMoved(beside) })
	} else if !node.IsWitness() {
		d.background.Go(func() {
			if err := node.WatchDataDisk(beside); err != nil {
				diskFailed <- err
			}
		})
	}

	select {
	case <-ctx.Done():
		d.log.Info("agent was asked to stop", "event", "agent-stopping")
		return nil
	case <-node.Done():
		return d.nodeStopped(ctx, node)
	case err := <-gatewayFailed:
		return err
	case err := <-d.ending:
		return err
	case next := <-d.successor:
		return &nextRun{opened: next}
	case err := <-diskFailed:
		d.hung = true
		return d.withoutDisk(err)
	}
}

// nodeStopped returns the result of a run whose node has stopped itself.
func (d *daemon) nodeStopped(ctx context.Context, node *replica.Node) error {
	err := fmt.Errorf("the node has stopped itself: %w", node.Err())
	switch {
	case errors.Is(err, replica.ErrTwice):
		return d.serveControlOnly(ctx, node)
	case errors.As(err, new(*replica.RemovedError)):
		node.Abandon() // it would write the copy of its identity again
		return errors.Join(err, d.forgetMember())
	case d.diskFailure != nil:
		return err
	}
	if _, ok := d.savedMember(); ok {
		return &nextRun{diskFailure: node.Err()}
	}
	return err
}

// serveGuests starts all services for guests. A witness has none of them.
func (d *daemon) serveGuests(beside context.Context, s *services) (failed <-chan error, err error) {
	node := s.node
	if node.IsWitness() {
		return nil, d.closeListeners()
	}
	go d.applyKernelSettings() // the helper may hang with a disk, so nothing waits for it
	d.keepInvitations(beside, node)
	d.watchHA(beside, node)
	if err := d.recordGrowth(beside, node); err != nil {
		return nil, err
	}
	unused := d.volumesUnused(s.disks)
	if err := d.serveNFS(s); err != nil {
		return nil, err
	}
	d.serveNBD(s.disks)
	d.background.Go(func() { d.releaseAfterBoot(beside, s, unused) })
	d.background.Go(func() { s.files.Sweep(beside) })
	d.background.Go(func() { s.protection.Run(beside) })
	d.background.Go(func() { s.mirrors.Run(beside) })
	return d.gateway.Failed(), d.takePartInDrills(node)
}

func (d *daemon) setState(state string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state = state
}
