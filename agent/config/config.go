// Package config holds the agent's configuration keys, their defaults and their validation.
//
// It must never touch anything except the configuration file, the Choice beside it and nfsPortFile, and
// writes only the Choice. Every value is validated before the agent has any side effect.
//
// Floor 1.
package config

import (
	"bytes"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Path is where the agent looks for its configuration when it is not told otherwise.
const Path = "/etc/trinas/trinas.toml"

// Socket is where the control API listens, and where the command line looks for it.
const Socket = "/run/trinas/control.sock"

// PeerPort is the port of peer.listen where it is not configured.
const PeerPort = "7370"

// MirrorPort is the port of mirror.listen where it is not configured.
const MirrorPort = "7374"

//go:embed trinas.toml
var example []byte

// Example is the example file: every key with its default, commented out, and its unit and what it does.
func Example() []byte { return bytes.Clone(example) }

// Config is the agent's configuration. The example file explains each key.
type Config struct {
	DataDir    string     `toml:"data_dir"`
	StateDir   string     `toml:"state_dir"`
	LogLevel   string     `toml:"log_level"`
	Control    Control    `toml:"control"`
	Node       Node       `toml:"node"`
	Peer       Peer       `toml:"peer"`
	NFS        NFS        `toml:"nfs"`
	NBD        NBD        `toml:"nbd"`
	Log        Log        `toml:"log"`
	Checkpoint Checkpoint `toml:"checkpoint"`
	Resync     Resync     `toml:"resync"`
	Placement  Placement  `toml:"placement"`
	Verify     Verify     `toml:"verify"`
	Raft       Raft       `toml:"raft"`
	Memory     Memory     `toml:"memory"`
	Load       Sampling   `toml:"load"`
	Metrics    Metrics    `toml:"metrics"`
	PVE        PVE        `toml:"pve"`
	Web        Web        `toml:"web"`
	HA         HA         `toml:"ha"`
	Alert      Alert      `toml:"alert"`
	Mirror     Mirror     `toml:"mirror"`
}

// Control is the table [control].
type Control struct {
	Socket string `toml:"socket"`
}

// Node is the table [node].
type Node struct {
	Name string `toml:"name"` // "": the host's name up to the first dot
	// StartupWait is how long guests wait for their storage at a boot. ShutdownWait is how long a shutdown waits for
	// other nodes' guests.
	StartupWait  Duration `toml:"startup_wait"`
	ShutdownWait Duration `toml:"shutdown_wait"`

	Given bool `toml:"-"` // set by Validate: the name was configured, not found out
}

// Peer is the table [peer].
type Peer struct {
	Listen    string `toml:"listen"`
	Advertise string `toml:"advertise"` // "": found out by AdvertiseAddress
	Network   string `toml:"network"`   // in CIDR notation; "": none

	// Fallback lists "IP:port" or FallbackCorosync. It is a pointer so that Peer stays comparable,
	// as it was released.
	Fallback *[]string `toml:"fallback"`

	Compress bool `toml:"compress"`
}

func (p Peer) fallbacks() []string {
	if p.Fallback == nil {
		return nil
	}
	return *p.Fallback
}

// FallbackCorosync in peer.fallback stands for this node's addresses in Proxmox's corosync.conf.
const FallbackCorosync = "corosync"

// MaxFallbacks is how many fallback addresses a node may have.
const MaxFallbacks = 3

// NBD is the table [nbd]. Socket "": not served.
type NBD struct {
	Socket string `toml:"socket"`
}

// NFS is the table [nfs].
type NFS struct {
	Listen          Addresses `toml:"listen"`
	PrivilegedPorts bool      `toml:"privileged_ports"`
	Portmap         string    `toml:"portmap"` // PortmapAuto or PortmapOff
	MaxConnections  int       `toml:"max_connections"`
}

// What nfs.portmap may be.
const (
	PortmapAuto = "auto"
	PortmapOff  = "off"
)

// Log is the table [log]: the write-ahead log. Sizes are bytes. Limit may be Auto.
type Log struct {
	Limit   Size `toml:"limit"`
	Segment Size `toml:"segment"`
	Cache   Size `toml:"cache"`

	LargeOnce bool `toml:"large_once"`

	StuckAfter Duration `toml:"stuck_after"`
}

// Checkpoint is the table [checkpoint].
type Checkpoint struct {
	Interval Duration `toml:"interval"`
	// IncrementalAbove is the size of a volume's metadata above which checkpoints write only its
	// changes. 0: never.
	IncrementalAbove Size `toml:"incremental_above"`
}

// Resync is the table [resync]. Rates are bytes per second; 0: no bound. Rate may be Auto.
type Resync struct {
	Rate         Size `toml:"rate"`
	FallbackRate Size `toml:"fallback_rate"`
}

// Placement is the table [placement]. ReplaceAfter 0: never.
type Placement struct {
	ReplaceAfter Duration `toml:"replace_after"`
}

// Verify is the table [verify]. Interval 0: never by schedule. Rate is bytes per second, or
// Auto; 0: no bound.
type Verify struct {
	Interval Duration `toml:"interval"`
	Rate     Size     `toml:"rate"`
	Repair   bool     `toml:"repair"`
}

// Raft is the table [raft].
type Raft struct {
	Heartbeat Duration `toml:"heartbeat"`
	Election  Duration `toml:"election"`
	Lease     Duration `toml:"lease"`

	ConfirmReads bool `toml:"confirm_reads"`
}

// Memory is the table [memory]. Sizes are bytes.
type Memory struct {
	Limit  Size `toml:"limit"`  // 0 or Auto: Validate sets it by the machine's memory
	Tables Size `toml:"tables"` // 0 or Auto: derived from the memory that the agent may use
}

// Sampling is the table [load].
type Sampling struct {
	Interval Duration `toml:"interval"`
}

// Metrics is the table [metrics]. Listen "": not served.
type Metrics struct {
	Listen string `toml:"listen"`
}

// Web is the table [web]. Listen "": no web page.
type Web struct {
	Listen string `toml:"listen"`
}

// Mirror is the table [mirror]. Listen "": this node serves no mirror.
type Mirror struct {
	Listen string `toml:"listen"`
}

// PVE is the table [pve]. Dir "": Proxmox is left alone.
type PVE struct {
	Dir string `toml:"dir"`
	// TestVMID is the number of the copies that trinas points test starts. 0: one derived from the node's ID.
	TestVMID int `toml:"test_vmid"`
}

// HA is the table [ha]: what the agent may tell Proxmox HA, and do to its guests.
type HA struct {
	Evacuate      bool     `toml:"evacuate"`
	EvacuateAfter Duration `toml:"evacuate_after"`
	ReturnAfter   Duration `toml:"return_after"`
	KillStuck     bool     `toml:"kill_stuck"`
	StuckAfter    Duration `toml:"stuck_after"`
}

// Limits holds the values in effect for the keys that the agent derives at its start if they are
// Auto. It is part of the agent's status.
type Limits struct {
	LogBytes             int64 `json:"log_bytes"`               // log.limit
	LogIndexBytes        int64 `json:"log_index_bytes"`         // the memory for the log's index
	TableBytes           int64 `json:"table_bytes"`             // memory.tables; 0: no limit
	ResyncBytesPerSecond int64 `json:"resync_bytes_per_second"` // resync.rate; 0: no limit
}

// Default returns the configuration of an agent without a file.
func Default() Config {
	return Config{
		DataDir:    "/var/lib/trinas",
		StateDir:   "/var/lib/trinas-state",
		LogLevel:   "info",
		Control:    Control{Socket: Socket},
		Node:       Node{StartupWait: Duration(10 * time.Minute), ShutdownWait: Duration(5 * time.Minute)},
		Peer:       Peer{Listen: "0.0.0.0:" + PeerPort, Compress: true, Fallback: &[]string{FallbackCorosync}},
		NFS:        NFS{Listen: Addresses{"127.0.0.1:2049"}, PrivilegedPorts: true, Portmap: PortmapAuto, MaxConnections: 2048},
		NBD:        NBD{Socket: "/run/trinas-nbd.sock"},
		Log:        Log{Limit: Auto, Segment: 64 * MiB, Cache: 32 * MiB, LargeOnce: true, StuckAfter: Duration(5 * time.Second)},
		Checkpoint: Checkpoint{Interval: Duration(time.Minute), IncrementalAbove: 512 * KiB},
		Resync:     Resync{Rate: Auto, FallbackRate: 25 * MiB},
		Verify:     Verify{Interval: Duration(7 * 24 * time.Hour), Rate: Auto, Repair: true},
		Raft: Raft{
			Heartbeat: Duration(100 * time.Millisecond),
			Election:  Duration(time.Second),
			Lease:     Duration(300 * time.Millisecond),
		},
		Memory: Memory{Tables: Auto},
		Load:   Sampling{Interval: Duration(3 * time.Second)},
		PVE:    PVE{Dir: "/etc/pve"},
		Web:    Web{Listen: "127.0.0.1:7372"},
		HA: HA{EvacuateAfter: Duration(30 * time.Second), ReturnAfter: Duration(10 * time.Minute),
			StuckAfter: Duration(time.Minute)},
		Alert:  Alert{Mail: "root", Delay: Duration(30 * time.Second), Interval: Duration(5 * time.Minute)},
		Mirror: Mirror{Listen: "0.0.0.0:" + MirrorPort},
	}
}

// Load reads the file at path over the defaults. With optional, a file that is not there gives
// the defaults. DataDir follows the Choice beside the file. The caller overrides keys as it likes,
// then calls Validate.
func Load(path string, optional bool) (Config, error) {
	c, err := LoadFile(path, optional)
	if err != nil {
		return c, err
	}
	choice, err := readChoice(path, c.DataDir)
	c.DataDir = choice.DataDir
	return c, err
}

// nfsPortFile is the installed copy of systemd/nfs-port.conf.
const nfsPortFile = "/etc/systemd/system/trinas.socket.d/nfs-port.conf"

// defaultFor returns the defaults of a configuration file. The machine's own agent gives way to another NFS server.
func defaultFor(path string) Config {
	c := Default()
	if _, err := os.Stat(nfsPortFile); err == nil && filepath.Clean(path) == Path {
		c.NFS.Listen, c.NFS.Portmap = Addresses{"127.0.0.1:7375"}, PortmapOff
	}
	return c
}

// LoadFile is Load without the Choice, which the agent can write. Root's helpers use it.
func LoadFile(path string, optional bool) (Config, error) {
	c := defaultFor(path)
	b, err := readFile(path, optional)
	if err != nil {
		return c, err
	}
	if err := parse(b, &c); err != nil {
		return c, fmt.Errorf("%s%w", path, err)
	}
	return c, nil
}
