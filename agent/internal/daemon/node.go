package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/power"
	"trinas/agent/internal/sizing"
	"trinas/agent/load"
	"trinas/replica"
)

// replicaOptions returns the node's options, without its address for the other nodes. Only Init and Join need
// that, and it may be unknown until the host is configured.
func (d *daemon) replicaOptions(limits config.Limits, portSpeed config.Size) replica.Options {
	c := d.config
	name := ""
	if c.Node.Given {
		name = c.Node.Name
	}
	return replica.Options{
		Name:               name,
		Disk:               d.files,
		HostShutdown:       func() (bool, bool) { return power.Announced(c.Control.Socket) },
		StateDisk:          d.stateDisk(),
		DataDisk:           &d.dataDisk,
		OpenPool:           d.openPool,
		PoolStuckAfter:     time.Duration(c.Log.StuckAfter),
		Listen:             c.Peer.Listen,
		PortBytesPerSecond: int64(portSpeed),
		CPUTimes:           load.OwnCPUTimes,
		NoCompression:      !c.Peer.Compress,
		LogBytes:           limits.LogBytes,
		LogAll:             !c.Log.LargeOnce,
		SegmentBytes:       int64(c.Log.Segment),
		LogIndexBytes:      limits.LogIndexBytes,
		LogCacheBytes:      c.Memory.EntryShare(c.Log.Cache),
		UnderWayBytes:      c.Memory.EntryShare(32 * config.MiB),
		ReceivedBytes:      c.Memory.Share(16, 32*config.MiB),
		QueueBytes:         c.Memory.Share(8, 32*config.MiB),
		AnsweringBytes:     c.Memory.Share(8, 64*config.MiB),
		TableBytes:         limits.TableBytes,
		OpenObjects:        openObjects(),
		CheckpointInterval: time.Duration(c.Checkpoint.Interval),
		WholeTableBytes:    cmp.Or(int64(c.Checkpoint.IncrementalAbove), math.MaxInt64),

		ResyncBytesPerSecond:         limits.ResyncBytesPerSecond,
		FallbackResyncBytesPerSecond: int64(c.Resync.FallbackRate),
		ReplaceAfter:                 time.Duration(c.Placement.ReplaceAfter),
		VerifyInterval:               time.Duration(c.Verify.Interval),
		VerifyBytesPerSecond:         sizing.BaseVerifyRate(c.Verify),
		VerifyRateFollowsData:        c.Verify.Rate == config.Auto,
		VerifyRepair:                 c.Verify.Repair,
		Heartbeat:                    time.Duration(c.Raft.Heartbeat),
		Election:                     time.Duration(c.Raft.Election),
		Lease:                        time.Duration(c.Raft.Lease),
		ConfirmReads:                 c.Raft.ConfirmReads,
		Log:                          d.log,
		Version:                      d.version,
		Level:                        control.Level,
		Settings:                     d.joinSettings,
		Answer:                       d.answer,
		Locate:                       locateNodes(d.proxmox()),
	}
}

// deriveLimits returns the limits for a node with the given address, and records them for the
// status. It also returns the bytes per second of the node's port, or 0. The data directory must be mounted.
func (d *daemon) deriveLimits(address string, peers ...string) (config.Limits, config.Size) {
	dir, _ := d.ownDir()
	machine := sizing.Host{Root: "/"}.Measure(dir, replica.LogDir, address, os.Getpid(), peers...)
	limits := machine.Limits(d.config)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.limits = limits
	return limits, machine.LinkSpeed
}

// knownAddress returns this node's address before it is opened, or "". It does not look up the host
// name, because a start must not wait for DNS.
func (d *daemon) knownAddress() string {
	if d.config.Peer.Advertise != "" {
		return d.config.Peer.Advertise
	}
	membership, _ := replica.Inspect(d.files) // Open reports what is wrong with the directory
	for _, m := range membership.Members {
		if m.ID == membership.ID {
			return m.Address
		}
	}
	return ""
}

// knownPeers returns the addresses of the other data nodes, before this node is opened.
func (d *daemon) knownPeers() (addresses []string) {
	membership, _ := replica.Inspect(d.files) // as in knownAddress
	for _, m := range membership.Members {
		if m.ID != membership.ID && !m.Witness {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}

// openObjects returns how many files of volumes may stay open, each with up to three descriptors. They get
// half of the agent's limit. The other half is for connections and the log.
func openObjects() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return 0 // the default
	}
	return int(max(1, min(files.Cur/6, 65536)))
}

// openNode opens the data directory. Without an identity there is no node yet.
func (d *daemon) openNode() error {
	if d.diskFailure != nil {
		return d.openDiskless()
	}
	var err error
	if d.offline == nil {
		err = d.openWhileDiskAnswers()
	}
	if err == nil {
		err = d.runUnlessDiskHangs(d.offline.Connect)
	}
	if errors.Is(err, replica.ErrNoIdentity) {
		return nil
	}
	if removed := (*replica.RemovedError)(nil); errors.As(err, &removed) {
		d.mu.Lock()
		d.removed = removed
		d.mu.Unlock()
		return d.forgetMember()
	}
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("peer.listen: %w: this machine does not have that address; set another one in trinas.toml, or \"0.0.0.0:%s\" for all, then systemctl restart trinas",
			err, config.PeerPort)
	}
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("open data directory %s: %w", d.config.DataDir, err)
	}
	if err != nil {
		return d.withoutDisk(fmt.Errorf("open data directory %s: %w", d.config.DataDir, err))
	}
	if d.dataDisk.HasFailed() {
		d.log.Info("this node uses its data disk again", "event", "node-has-disk", "path", d.config.DataDir)
	}
	d.setNode(d.offline)
	return nil
}

// wasRemoved returns nil unless the data directory belongs to a removed member.
func (d *daemon) wasRemoved() *replica.RemovedError {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.removed
}

// waitForMembership returns the services, or nil if ctx has ended before there was a node.
func (d *daemon) waitForMembership(ctx context.Context) (*services, error) {
	select {
	case s := <-d.member:
		return s, nil
	default:
	}
	state := control.Waiting
	if removed := d.wasRemoved(); removed != nil {
		state = control.Removed
		d.log.Error("this node was removed from its cluster and serves nothing any more", "event", "node-dismissed", "err", removed)
	} else {
		d.log.Info("this node belongs to no cluster yet: waiting for trinas init or trinas join", "event", "agent-waiting")
	}
	d.setState(state)
	d.systemd.Status(state)
	d.systemd.Ready()
	d.startPulse()
	tick := time.NewTicker(dataDirEvery)
	defer tick.Stop()
	for {
		select {
		case s := <-d.member:
			return s, nil
		case <-tick.C:
			if err := d.followChoice(); err != nil {
				return nil, err
			}
			if err := d.followMount(); err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, nil
		}
	}
}

// blockersTimeout is how long a stop waits for the other nodes to say whether they need this one.
const blockersTimeout = 500 * time.Millisecond

// warnOfBlockers logs what this node's stop will block. The stop continues, because systemd may have no
// choice.
func (d *daemon) warnOfBlockers(ctx context.Context) {
	node := d.currentNode()
	if node == nil || node.Err() != nil || isAlone(node) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, blockersTimeout)
	defer cancel()
	blockers, _ := node.StopBlockers(ctx, "") // it fails only for other nodes
	for _, b := range blockers {
		if b.Volume != "" {
			d.log.Warn("this stop blocks a volume until the node is back", "event", "stop-blocks-volume", "volume", b.Volume, "reason", b.Reason)
		}
	}
}

// isAlone reports whether no other node is connected, as on the last one of a cluster that is shut down.
// Its stop then takes nothing from any other, and deserves no warning.
func isAlone(node *replica.Node) bool {
	st := node.Known()
	return !slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.Connected && n.ID != st.Node.ID })
}

// handOver hands this node's primaries over. A volume that no other node can take over waits until one can,
// or until this node is back.
func (d *daemon) handOver(ctx context.Context) {
	node := d.currentNode()
	if node == nil || node.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	alone := isAlone(node)
	if err := node.HandOver(ctx); err != nil && !alone {
		d.log.Warn("some primaries were not handed over", "event", "hand-over-failed", "cause", err)
	}
}

// stopNode stops the node. If a hanging disk blocks that, the node ends with the process.
func (d *daemon) stopNode(ctx context.Context) error {
	// Init or Join may be creating a node right now, which must be stopped too.
	d.entering.Lock()
	defer d.entering.Unlock()
	node := cmp.Or(d.currentNode(), d.offline)
	if node == nil {
		return nil
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		node.Close()
	}()
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		d.hung = true
		return fmt.Errorf("the node did not stop within %s: %s; "+
			"what was acknowledged is safe, the log is replayed at the next start", stopTimeout, whyCloseHangs(node))
	}
}
