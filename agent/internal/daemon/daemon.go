package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"trinas/agent/internal/files"
	"trinas/agent/internal/imageusers"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/monitor"
	"trinas/agent/internal/netcheck"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/space"
	"trinas/agent/journal"
	"trinas/agent/notify"
	"trinas/agent/web"
	"trinas/nfsgw"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/disk"
)

// A stop may take stopTimeout; systemd would kill the agent much later.
const (
	stopTimeout     = 10 * time.Second
	handOverTimeout = 3 * time.Second
	requestTimeout  = 5 * time.Second
	besidesTimeout  = time.Second
	abandonTimeout  = time.Second // when the log hangs
)

// daemon is one run of the agent. Run starts its parts in the order of the fields; Close stops
// them in reverse.
type daemon struct {
	config  config.Config
	version string
	pprof   string  // address, "": none
	files   disk.FS // the data directory
	ring    *journal.Ring
	log     *slog.Logger
	systemd *notify.Systemd
	started time.Time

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

	alerts atomic.Pointer[alert.Monitor] // once there is a node
	meter  netcheck.Meter

	// member has the node once the data directory has an identity, from the start or by Init or
	// Join.
	member chan *replica.Node
	// background is what runs beside Run: keeping or taking up invitations of Proxmox. It ends with
	// stopBesides.
	background  sync.WaitGroup
	haRules     ha.Watcher
	stopBesides context.CancelFunc
	// entering is held by Init and Join, so that only one of them makes the identity.
	entering sync.Mutex
	founded  bool // by Init; set before member has the node

	growth atomic.Pointer[space.History] // set once the node serves guests

	mu          sync.Mutex
	state       string
	lacks       error                 // why there is no data directory yet
	joinError   string                // why the last automatic join has failed
	removed     *replica.RemovedError // the directory is a former member's
	limits      config.Limits         // those that node was opened with
	node        *replica.Node
	disks       *drive.Server    // with node
	servesDisks bool             // disks has a socket
	guarded     *imageusers.Node // with node
	volumeFiles *files.Service   // with node
	protection  *protect.Service // with node
	mirrors     *mirror.Service  // with node
	serving     *nfsgw.Server    // gateway, while it serves
	load        *monitor.Monitor // once there is a node
	drilled     *drill.Host      // drills, while they may be asked
	page        *web.Server      // while it serves
}

// The control server finds these by type assertion, so a changed method would disable requests silently.
var _ interface {
	control.Agent
	control.SetupAgent
	control.FileAgent
	control.ProtectingAgent
	control.MirroringAgent
} = (*daemon)(nil)

func newDaemon(o Options) *daemon {
	cfg := o.Config
	ring := journal.NewRing(cfg.Node.Name)
	log := slog.New(ring.Over(o.Log.Handler()))
	d := &daemon{
		config: cfg, version: o.Version, pprof: o.Pprof, ring: ring, log: log,
		systemd: notify.New(log), started: time.Now(),
		configFile: o.ConfigFile, defaultDir: config.Default().DataDir,
		member: make(chan *replica.Node, 1), state: "starting", lease: cmp.Or(o.DrillLease, drill.LeaseTime),
	}
	d.files = d.throttle.Over(disk.OS(cfg.DataDir), replica.LogDir)
	return d
}

// Run starts the agent, waits until ctx ends or a part of it fails, and stops it. It returns nil
// only after a stop that was asked for.
func (d *daemon) Run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, d.Close()) }()
	beside, stop := context.WithCancel(ctx)
	d.stopBesides = stop
	d.background.Go(func() { keepTimersCoarse(beside, d.log) })
	d.warnOfConfig()

	if err := d.awaitDataDir(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if err := d.lockDataDir(); err != nil {
		return err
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
	if err := d.serveControl(); err != nil {
		return err
	}
	d.serveMetrics()
	d.awaitInvitation(beside)
	node, err := d.waitForMembership(ctx)
	if node == nil {
		return err
	}
	d.keepAddress(beside, node)
	d.keepLinks(beside, node)
	d.keepEvents(beside)
	d.startMonitor(node)
	d.watchHealth(beside, node)
	gatewayFailed, err := d.serveGuests(beside, node)
	if err != nil {
		return err
	}
	d.servePage(node)
	d.setState(control.Running)
	d.startPulse()
	d.background.Go(func() { d.readyWhenServing(beside, node) })

	select {
	case <-ctx.Done():
		d.log.Info("agent was asked to stop", "event", "agent-stopping")
		return nil
	case <-node.Done():
		if errors.Is(node.Err(), replica.ErrTwice) {
			return d.serveControlOnly(ctx, node)
		}
		return fmt.Errorf("the node has stopped itself: %w", node.Err())
	case err := <-gatewayFailed:
		return err
	case err := <-d.watchdog.stuck:
		d.log.Error("log hangs", "event", "log-stuck", "path", d.files.Path("."))
		d.hung = true
		return err
	}
}

// serveGuests starts all that is there for guests, of which a witness has nothing.
func (d *daemon) serveGuests(beside context.Context, node *replica.Node) (failed <-chan error, err error) {
	if node.IsWitness() {
		return nil, d.closeListeners()
	}
	d.keepInvitations(beside, node)
	d.watchHA(beside, node)
	d.recordGrowth(beside, node)
	if err := d.serveNFS(node); err != nil {
		return nil, err
	}
	d.serveNBD()
	d.background.Go(func() { d.volumeFiles.Sweep(beside) })
	d.background.Go(func() { d.protection.Run(beside) })
	d.background.Go(func() { d.mirrors.Run(beside) })
	d.takePartInDrills(node)
	return d.gateway.Failed(), nil
}

// Close hands primaries over, finishes requests in flight and stops every part, in stopTimeout at
// most; when the log hangs, it abandons them. It may be called twice.
func (d *daemon) Close() error {
	if d.hung {
		d.abandon()
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	d.setState(control.Stopping)
	d.systemd.Stopping(control.Stopping)
	// First the others lead, while this node's own clients are still served, through them. The
	// control API, which can tell how far the stop is, outlives the gateway.
	d.warnOfBlockers(ctx)
	d.handOver(ctx)
	d.endBesides(ctx)
	d.stopMonitor(ctx)
	d.leaveDrills()
	d.stopPage(ctx)
	return errors.Join(
		d.stopGuests(ctx),
		d.stopControl(ctx),
		d.stopNode(ctx),
		d.closeListeners(),
		d.metrics.stop(),
		d.profiles.stop(),
		d.unlockDataDir(),
		d.stopPulse(),
	)
}

// abandon leaves everything to the other nodes, in twice abandonTimeout at most: they lead, clients
// and nodes lose their connections, and the process is to end. Nothing that touches the disk is
// waited for; the lock on the data directory stays until the process is gone, which the kernel may
// hold until the disk answers.
func (d *daemon) abandon() {
	d.setState(control.Stopping)
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		d.systemd.Stopping("the log hangs: the other nodes continue")
		ctx, cancel := context.WithTimeout(context.Background(), abandonTimeout)
		defer cancel()
		d.handOver(ctx)
		at, done := context.WithCancel(ctx)
		done() // requests in flight can only wait
		if d.disks != nil {
			go d.disks.Shutdown(at)
		}
		_ = d.gateway.Shutdown(at)
		d.currentNode().Abandon()
	}()
	select {
	case <-gone:
	case <-time.After(2 * abandonTimeout):
	}
}

// endBesides stops it. A cluster file system that hangs cannot be waited for.
func (d *daemon) endBesides(ctx context.Context) {
	if d.stopBesides == nil {
		return
	}
	d.stopBesides()
	ctx, cancel := context.WithTimeout(ctx, besidesTimeout)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		d.background.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-ctx.Done():
		d.log.Warn("a join is in progress, or Proxmox's cluster file system does not answer; continuing", "event", "pve-hangs", "dir", d.config.PVE.Dir)
	}
}

// serveControl begins to serve the control API, once.
func (d *daemon) serveControl() error {
	if d.control != nil {
		return nil
	}
	l, err := control.Listen(d.config.Control.Socket)
	if err != nil {
		return err
	}
	d.control = control.Serve(l, d, d.log)
	return nil
}

func (d *daemon) stopControl(ctx context.Context) error {
	if d.control == nil {
		return nil
	}
	return d.control.Shutdown(ctx)
}

func (d *daemon) setState(state string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state = state
}
