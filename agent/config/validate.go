package config

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/pve"
)

// nodeName is what a node may be called: a host name's label, as Proxmox demands it of a node.
var nodeName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?$`)

// Validate reports the first key whose value cannot work, and fills in node.name from the host
// where it is empty and memory.limit where it is 0 or Auto. It completes addresses to "IP:port"
// (CompleteAddress), and has no other effect.
func (c *Config) Validate() error {
	c.Node.Given = c.Node.Given || c.Node.Name != ""
	if c.Node.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("node.name: empty, and this host's name cannot be read: %w", err)
		}
		c.Node.Name, _, _ = strings.Cut(host, ".")
	}
	if c.Memory.Limit == 0 || c.Memory.Limit == Auto {
		machine, err := machineMemory()
		if err != nil {
			return err
		}
		c.Memory.Limit = memoryFor(machine)
	}
	c.completeAddresses()
	c.LogLevel, c.NFS.Portmap = strings.ToLower(c.LogLevel), strings.ToLower(c.NFS.Portmap)
	if c.LogLevel == "warning" { // as journalctl calls it
		c.LogLevel = "warn"
	}
	checks := []error{
		absolute("data_dir", c.DataDir),
		c.stateDir(),
		oneOf("log_level", c.LogLevel, "debug", "info", "warn", "error"),
		socket("control.socket", c.Control.Socket),
		ValidName("node.name", c.Node.Name),
		address("peer.listen", c.Peer.Listen),
		c.advertise(),
		c.network(),
		c.fallback(),
		c.nfsListen(),
		oneOf("nfs.portmap", c.NFS.Portmap, PortmapAuto, PortmapOff),
		inRange("node.startup_wait", c.Node.StartupWait, 0, Duration(24*time.Hour)),
		inRange("node.shutdown_wait", c.Node.ShutdownWait, 0, Duration(20*time.Minute)), // systemd powers off after 30
		inRange("nfs.max_connections", c.NFS.MaxConnections, 1, 65536),
		c.nbdSocket(),
		autoOr("log.limit", c.Log.Limit, 256*MiB, TiB),
		inRange("log.segment", c.Log.Segment, 16*MiB, GiB),
		inRange("log.cache", c.Log.Cache, MiB, 8*GiB),
		inRange("log.stuck_after", c.Log.StuckAfter, Duration(2*time.Second), Duration(time.Hour)),
		inRange("checkpoint.incremental_above", c.Checkpoint.IncrementalAbove, 0, GiB),
		inRange("checkpoint.interval", c.Checkpoint.Interval, Duration(time.Second), Duration(time.Hour)),
		autoOr("resync.rate", c.Resync.Rate, 0, TiB),
		inRange("resync.fallback_rate", c.Resync.FallbackRate, 0, TiB),
		neverOr("verify.interval", c.Verify.Interval, Duration(time.Hour), Duration(365*24*time.Hour)),
		neverOr("placement.replace_after", c.Placement.ReplaceAfter, Duration(time.Minute), Duration(365*24*time.Hour)),
		autoOr("verify.rate", c.Verify.Rate, 0, TiB),
		inRange("raft.heartbeat", c.Raft.Heartbeat, Duration(10*time.Millisecond), Duration(10*time.Second)),
		inRange("raft.election", c.Raft.Election, Duration(100*time.Millisecond), Duration(time.Minute)),
		inRange("raft.lease", c.Raft.Lease, Duration(20*time.Millisecond), Duration(time.Minute)),
		inRange("load.interval", c.Load.Interval, Duration(time.Second), Duration(5*time.Second)),
		inRange("memory.limit", c.Memory.Limit, 64*MiB, TiB),
		autoOr("memory.tables", cmp.Or(c.Memory.Tables, Auto), 16*MiB, TiB),
		optionalAddress("metrics.listen", c.Metrics.Listen),
		c.pveDir(),
		c.testVMID(),
		optionalAddress("web.listen", c.Web.Listen),
		optionalAddress("mirror.listen", c.Mirror.Listen),
		inRange("ha.evacuate_after", c.HA.EvacuateAfter, Duration(10*time.Second), Duration(time.Hour)),
		inRange("ha.return_after", c.HA.ReturnAfter, Duration(10*time.Second), Duration(24*time.Hour)),
		inRange("ha.stuck_after", c.HA.StuckAfter, Duration(20*time.Second), Duration(time.Hour)),
		c.Alert.Validate(),
	}
	for _, err := range checks {
		if err != nil {
			return err
		}
	}
	return c.together()
}

func (c *Config) nbdSocket() error {
	if c.NBD.Socket == "" {
		return nil
	}
	return socket("nbd.socket", c.NBD.Socket)
}

// together checks keys whose values depend on each other.
func (c *Config) together() error {
	switch {
	case c.Log.Segment%4096 != 0:
		return fmt.Errorf("log.segment = %s: must be a multiple of 4KiB", c.Log.Segment)
	case c.Log.Limit != Auto && c.Log.Limit < 4*c.Log.Segment:
		// One segment fills, one is prepared, and the oldest can only go as a whole.
		return fmt.Errorf("log.limit = %s: must be at least four times log.segment (%s)", c.Log.Limit, c.Log.Segment)
	case (c.HA.Evacuate || c.HA.KillStuck) && c.PVE.Dir == "":
		return fmt.Errorf("ha.evacuate, ha.kill_stuck: they need Proxmox's cluster file system: set pve.dir")
	case c.Log.StuckAfter < 2*c.Raft.Heartbeat:
		return fmt.Errorf("log.stuck_after = %s: must be at least twice raft.heartbeat (%s)", c.Log.StuckAfter, c.Raft.Heartbeat)
	case c.Raft.Election < 5*c.Raft.Heartbeat:
		return fmt.Errorf("raft.election = %s: must be at least five times raft.heartbeat (%s), "+
			"else lost heartbeats look like a lost node", c.Raft.Election, c.Raft.Heartbeat)
	case c.Raft.Lease < 2*c.Raft.Heartbeat:
		return fmt.Errorf("raft.lease = %s: must be at least twice raft.heartbeat (%s), "+
			"else it runs out between two heartbeats", c.Raft.Lease, c.Raft.Heartbeat)
	case c.Raft.Lease > c.Raft.Election/2:
		return fmt.Errorf("raft.lease = %s: must be at most half of raft.election (%s)", c.Raft.Lease, c.Raft.Election)
	}
	return nil
}

// advertise checks peer.advertise: an address that other nodes can dial, by number.
func (c *Config) advertise() error {
	if c.Peer.Advertise == "" {
		return nil
	}
	a, err := netip.ParseAddrPort(c.Peer.Advertise)
	if err != nil || a.Port() == 0 || a.Addr().IsUnspecified() {
		return fmt.Errorf("peer.advertise = %q: must be the address and port that other nodes reach this node at, "+
			"such as \"192.0.2.1:7370\"", c.Peer.Advertise)
	}
	return nil
}

// fallback checks peer.fallback.
func (c *Config) fallback() error {
	if len(c.Peer.fallbacks()) > MaxFallbacks {
		return fmt.Errorf("peer.fallback: %d entries are too many: name at most %d", len(c.Peer.fallbacks()), MaxFallbacks)
	}
	for _, entry := range c.Peer.fallbacks() {
		if entry == FallbackCorosync {
			continue
		}
		if a, err := netip.ParseAddrPort(entry); err != nil || a.Port() == 0 || a.Addr().IsUnspecified() {
			return fmt.Errorf("peer.fallback: %q must be %q, or a further address and port of this node, such as \"198.51.100.1:7370\"", entry, FallbackCorosync)
		}
		if listen, err := netip.ParseAddrPort(c.Peer.Listen); err == nil && !listen.Addr().IsUnspecified() {
			return fmt.Errorf("peer.fallback: the agent would not listen at %s, because peer.listen names one address: set it to \"0.0.0.0:%d\"", entry, listen.Port())
		}
	}
	return nil
}

func (c *Config) pveDir() error {
	if c.PVE.Dir == "" {
		return nil
	}
	return absolute("pve.dir", c.PVE.Dir)
}

// testVMID allows only the numbers by which all releases recognize a test's copy.
func (c *Config) testVMID() error {
	if c.PVE.TestVMID == 0 {
		return nil
	}
	return inRange("pve.test_vmid", c.PVE.TestVMID, pve.FirstTestVMID, pve.LastTestVMID)
}

// nfsListen checks nfs.listen.
func (c *Config) nfsListen() error {
	if err := inRange("number of addresses of nfs.listen", len(c.NFS.Listen), 1, maxListen); err != nil {
		return err
	}
	var seen []netip.AddrPort
	for _, text := range c.NFS.Listen {
		if err := address("nfs.listen", text); err != nil {
			return err
		}
		a := netip.MustParseAddrPort(text)
		a = netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
		for _, b := range seen {
			switch {
			case a.Port() != b.Port():
				return fmt.Errorf("nfs.listen = %q: all addresses must have the same port: the port mapper can tell clients one only", c.NFS.Listen)
			case a == b || a.Addr().IsUnspecified() || b.Addr().IsUnspecified():
				return fmt.Errorf("nfs.listen = %q: %s and %s overlap: leave one of them out", c.NFS.Listen, b, a)
			}
		}
		seen = append(seen, a)
	}
	return nil
}

// maxListen bounds the addresses of nfs.listen.
const maxListen = 16

// Level is log_level for log/slog. Only to be called after Validate.
func (c *Config) Level() slog.Level {
	var level slog.Level
	_ = level.UnmarshalText([]byte(c.LogLevel)) // Validate has seen it
	return level
}

// ValidName checks the name of a node, named what in the error: letters, digits and hyphens, at
// most 63 bytes.
func ValidName(what, name string) error {
	if !nodeName.MatchString(name) {
		return fmt.Errorf("%s = %q: must be 1 to 63 letters, digits and inner hyphens", what, name)
	}
	return nil
}

func absolute(key, path string) error {
	if !filepath.IsAbs(path) {
		return fmt.Errorf("%s = %q: must be an absolute path", key, path)
	}
	return nil
}

// maxSocketBytes is the longest path of a Unix socket: sockaddr_un holds 108 bytes with the closing zero (unix(7)).
const maxSocketBytes = 107

func socket(key, path string) error {
	if err := absolute(key, path); err != nil {
		return err
	}
	return inRange("length of "+key, len(path), 1, maxSocketBytes)
}

func address(key, value string) error {
	if _, err := netip.ParseAddrPort(value); err != nil {
		return fmt.Errorf("%s = %q: must be \"IP:port\", or \":port\" for all addresses of this host, with a port up to 65535", key, value)
	}
	return nil
}

func optionalAddress(key, value string) error {
	if value == "" {
		return nil
	}
	return address(key, value)
}

func oneOf(key, value string, allowed ...string) error {
	if slices.Contains(allowed, value) {
		return nil
	}
	return fmt.Errorf("%s = %q: must be one of \"%s\"", key, value, strings.Join(allowed, `", "`))
}

// neverOr checks a time that is 0, for never, or in a range.
func neverOr(key string, value, low, high Duration) error {
	if err := inRange(key, value, low, high); err != nil && value != 0 {
		return fmt.Errorf("%w, or \"0\" for never", err)
	}
	return nil
}

// autoOr checks a size that is Auto or in a range.
func autoOr(key string, value, low, high Size) error {
	if value != Auto && (value < low || value > high) {
		return fmt.Errorf("%s = %v: must be from %v to %v, or \"auto\"", key, value, low, high)
	}
	return nil
}

func inRange[T Size | Duration | int](key string, value, low, high T) error {
	if value >= low && value <= high {
		return nil
	}
	written := func(v any) any {
		if d, ok := v.(Duration); ok {
			return d.short()
		}
		return v
	}
	return fmt.Errorf("%s = %v: must be from %v to %v", key, written(value), written(low), written(high))
}

// stateDir refuses a state directory that would be lost together with the data directory.
func (c *Config) stateDir() error {
	if c.StateDir == "" {
		return nil
	}
	if below, err := filepath.Rel(c.DataDir, c.StateDir); err == nil && filepath.IsLocal(below) {
		return fmt.Errorf("state_dir = %q: it is in the data directory, and has to outlive that: choose a directory on the system disk", c.StateDir)
	}
	return absolute("state_dir", c.StateDir)
}
