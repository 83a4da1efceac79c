// Package control holds the server and the client of the agent's control API. The API is JSON over
// HTTP, on a Unix socket that only root can open.
//
// It must never make decisions of its own. It validates the form of a request, calls the node, and
// formats the reply.
//
// Floor 5.
package control

import (
	"context"
	"net/netip"
	"time"

	"trinas/agent/config"
	"trinas/agent/image"
	"trinas/agent/journal"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Limits of the API.
const (
	maxRequests     = 32               // requests of one class served at once; more are refused as busy
	maxRequestBytes = 64 << 10         // most bytes of a request's body
	maxAnswerBytes  = 16 << 20         // most bytes of an answer that the client takes
	requestTimeout  = 60 * time.Second // longest that a request is worked on
)

// Cluster is what the server asks of a node that is a member of a cluster. *replica.Node is one.
type Cluster interface {
	Status(ctx context.Context) replica.Status
	ClusterID() string
	Probe(ctx context.Context) replica.Probe
	Present(ctx context.Context) []replica.PeerProbe
	NewToken(ctx context.Context, node string) (string, error)
	CreateVolume(ctx context.Context, name string, replicas int) (replica.VolumeStatus, error)
	DeleteVolume(ctx context.Context, name string) error
	Transfer(ctx context.Context, volume, node string) error
	MoveVolume(ctx context.Context, volume, from, to string) error
	SetReplicas(ctx context.Context, volume string, count int) error
	SetQuota(ctx context.Context, volume string, quotaBytes uint64, force bool) error
	SetTrash(ctx context.Context, volume string, keep time.Duration) error
	Verify(ctx context.Context, volume string, req replica.VerifyRequest) error
	RetryReplica(ctx context.Context, volume string) error
	RebuildReplica(ctx context.Context, volume string, discard bool) error
	RemoveNode(ctx context.Context, node string) error
	StopBlockers(ctx context.Context, node string) ([]replica.Blocker, error)
	SetAddress(ctx context.Context, node, address string) error
	Keys(ctx context.Context) replica.Keys
	RenewKeys(ctx context.Context) error
	ReplaceToken(ctx context.Context, node string) (string, error)
	Survive(ctx context.Context, without, volumes []string, do bool) (replica.Survival, error)
	Service(ctx context.Context, volume string) (replica.Service, error)
	AwaitService(ctx context.Context, volume string) (replica.Service, error)
	Claim(ctx context.Context, volume, path string) (already bool, err error)
	Deactivate(ctx context.Context, volume, path string) error
	Images(volume string) ([]replica.Image, error)
	Snapshots(ctx context.Context, volume, path string, held bool) ([]replica.Snapshot, error)
	Changes(ctx context.Context, name, path, from, to string, offset uint64) (volume.Changes, error)
	TakeSnapshot(ctx context.Context, volume, name string, paths []string) error
	Rollback(ctx context.Context, volume, name string, paths []string, idle bool) error
	DeleteSnapshot(ctx context.Context, volume, name string, paths []string) error
	DeleteSnapshots(ctx context.Context, volume, path string) error
	OpenSnapshot(ctx context.Context, volume, name, path string) (string, error)
	CloneImage(ctx context.Context, volume, path, snapshot, to string) error
	MakeFolders(ctx context.Context, volume string, paths []string) error
	KnowDisks(ctx context.Context, id volume.ID) error
	image.Doer
	Allow(ctx context.Context, name string, r volume.Rule) error
	Deny(ctx context.Context, name string, client netip.Prefix) error
	Ask(ctx context.Context, node, topic string, body []byte) ([]byte, error)
}

// BasicAgent is the least that the server needs of the daemon around the node. It has the methods that
// Agent had in release 0.2.0. The server finds all later ones by type assertion, and refuses the
// requests that need a missing one.
//
// A released interface never grows. New requests get a new interface, like FileAgent.
type BasicAgent interface {
	// About describes the daemon.
	About() About
	// Cluster returns the node, or replica.ErrNoIdentity until Init or Join has succeeded.
	Cluster() (Cluster, error)
	// Web creates a token for the agent's web page.
	Web() (WebLogin, error)
	// Events returns the events of all nodes after since.
	Events(ctx context.Context, since time.Time) Events
	// Init makes this node the first of a new cluster. If node is "", the configured name is used.
	Init(ctx context.Context, cluster, node string) (Invitation, error)
	// Load returns the known load of all nodes, with the given length of history, or
	// replica.ErrNoIdentity. It never waits.
	Load(history time.Duration) (Load, error)
	// Join makes this node a member of the cluster that the node at address belongs to.
	Join(ctx context.Context, node, address, token string, witness bool) error
	// Disk returns where QEMU reaches an image over NBD. The error matches ErrNoDisks if it cannot.
	Disk(ctx context.Context, volume, path string) (Disk, error)
	// Reopen closes this node's connections to an image, and returns once they have ended.
	Reopen(ctx context.Context, volume, path string) (Reopened, error)
}

// Agent is a BasicAgent with the methods that release 0.3.0 has added.
type Agent interface {
	BasicAgent
	// Top gathers the I/O of the guests and images on all nodes, or fails with replica.ErrNoIdentity.
	Top(ctx context.Context, history time.Duration) (Top, error)
	// Space returns the space of a volume, or of all volumes if name is "".
	Space(ctx context.Context, name string, images bool) (Space, error)
	// ImageUse lists the users of an image on all nodes.
	ImageUse(ctx context.Context, volume, path string) (image.Use, error)
	// ForgetUser records that a user on this node, which has no connection, has closed an image.
	ForgetUser(ctx context.Context, volume, path string, pid int) error
	// ForceDeleteVolume is Cluster.DeleteVolume, even while images are active.
	ForceDeleteVolume(ctx context.Context, name string) error
}

// Level numbers the API's features. Every answer has it in LevelHeader. A request may name the
// level that it needs there, and an agent of a lower level refuses it.
//
//	 1  everything that is not listed below
//	 2  service, activate, deactivate, images
//	 3  the headers, provide, file, directories of images, how to mount, load, health in service,
//	    ask, events, web
//	 4  snapshots and clones of images
//	 5  images over NBD, map
//	 6  users of images, deferred deactivation, forced deletion of a volume
//	 7  health, waits and links in status, ok-to-stop
//	 8  space, quotas, file transfers, guests' I/O, network measurements, choices of init and join
//	 9  trash, restore points, changes between snapshots
//	10  mirrors
//	11  muted problems, former guests, a mirror's bridges, the retention rule yearly, rebuild of a node,
//	    mounts and tests of points, imports that continue
//	12  exports that skip bad blocks, a node's rebuild that protects the last current copy
//	13  a volume's settings by their keys
//	14  pools
//	15  report
//	16  guests in several volumes, manual restore points, moving a pool
//	17  block names of disks
const Level = 17

const (
	oldestLevel = 3 // the lowest level that a request may name
	pluginLevel = 4 // what the storage plugin needs of every node's agent

	skipBadBlocksLevel = 12 // what ExportRequest.SkipBadBlocks needs
	poolsLevel         = 14
	reportLevel        = 15
	wholeGuestsLevel   = 16
	movePoolLevel      = 16
	blockNamesLevel    = 17
)

// Headers of requests and answers.
const (
	LevelHeader   = "Trinas-Level"
	ClusterHeader = "Trinas-Cluster" // of a request: the id of the cluster that it is meant for
)

// About describes the daemon that answers.
type About struct {
	Version     string `json:"version"`
	Level       int    `json:"level"`             // Level
	State       string `json:"state"`             // Waiting, Running, Stopping or Removed
	Next        string `json:"next,omitempty"`    // with Removed: what can be done
	Removed     string `json:"removed,omitempty"` // when and by whom the node was removed from its cluster
	DataDir     string `json:"data_dir"`
	NFS         string `json:"nfs"` // the NFS server's addresses, with commas between; "" while it does not serve
	PID         int    `json:"pid"`
	UptimeSec   int64  `json:"uptime_sec"`
	HeapBytes   uint64 `json:"heap_bytes"`
	MemoryBytes uint64 `json:"memory_bytes"` // what the Go runtime has taken from the system

	// JoinError is why the node, which is Waiting, could not accept its invitation from Proxmox.
	JoinError string `json:"join_error,omitempty"`

	// Limits and TableBytes are set once the node is open.
	Limits     config.Limits `json:"limits,omitzero"`
	TableBytes int64         `json:"table_bytes,omitempty"` // the memory of the replicas' tables
}

// The states of an agent.
const (
	Waiting  = "waiting for trinas init or trinas join"
	Removed  = "removed from its cluster"
	Running  = "running"
	Stopping = "stopping"
)

// Status is the answer to GET /v1/status. Without an identity the node's part is absent.
type Status struct {
	Agent About `json:"agent"`
	*replica.Status
}

// Invitation is what another node needs to join.
type Invitation struct {
	Token   string `json:"token"` // valid once, for an hour
	Address string `json:"address"`
	Command string `json:"command"` // to be typed on the other node
}

// WebLogin is a way into the agent's web page.
type WebLogin struct {
	Address     string    `json:"address"`     // https://host:port/
	Token       string    `json:"token"`       // valid once
	Link        string    `json:"link"`        // the log-in page's address with the token
	Until       time.Time `json:"until"`       // when the token expires
	Fingerprint string    `json:"fingerprint"` // of the certificate: SHA-256, as browsers show it
}

// Events is the answer to GET /v1/events: what has happened on all nodes, in order of time.
type Events struct {
	Events  []Event       `json:"events"`
	Missing []MissingNode `json:"missing"` // nodes whose events are missing
}

// Event is an event as the first node has reported it. Took is the longest duration that any
// reported.
type Event struct {
	journal.Entry
	Nodes []string `json:"nodes"` // that have reported it
	IDs   []string `json:"ids"`   // of their entries
	// Sentence describes the event for people. Its wording may change.
	Sentence string `json:"sentence"`
}

// MissingNode is a node that did not answer.
type MissingNode struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

type initRequest struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	SetupOptions
}

type joinRequest struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Token   string `json:"token"`
	Witness bool   `json:"witness,omitempty"`
	SetupOptions
}

type volumeRequest struct {
	Name     string `json:"name"`
	Replicas int    `json:"replicas"` // 0: the default
	NoTrash  bool   `json:"no_trash,omitempty"`
	Pool     string `json:"pool,omitempty"`
}

// RebuildTopic is the topic of a RebuildRequest to the agent of another node.
const RebuildTopic = "rebuild"

// RebuildRequest asks for a replica to be rebuilt from the others.
type RebuildRequest struct {
	Volume  string `json:"volume,omitempty"` // with RebuildTopic only; else the path names it
	Node    string `json:"node,omitempty"`   // "": the node of the agent that is asked
	Discard bool   `json:"discard"`          // the old copy is removed first
}

// Service is the answer to GET /v1/volumes/NAME/service: what a storage plugin asks before it lets a
// guest start. Mount is absent while this agent serves no NFS on a loopback address.
type Service struct {
	replica.Service
	Mount *Mount `json:"mount,omitempty"`
}

// Mount is how the agent's node mounts a volume: mount -t nfs -o OPTIONS SOURCE DIR.
type Mount struct {
	Source  string `json:"source"`
	Options string `json:"options"`
}

// Activation is the answer to an activation.
type Activation struct {
	WasActive bool `json:"was_active"` // on this node, before
}

// Deactivation is the answer to a deactivation.
type Deactivation struct {
	DeferredFor []image.User `json:"deferred_for,omitempty"` // it happens when these have closed the image
}

// provideRequest asks for a volume that all Proxmox nodes in Nodes can use. Each needs an agent in
// this cluster that answers, at a level that the plugin can use.
type provideRequest struct {
	Nodes   []string `json:"nodes"`
	Create  bool     `json:"create"`  // create the volume if it does not exist
	Folders []string `json:"folders"` // directories to create in it

	// BlockNames is set for a storage with trinas-mode block, which older plugins cannot use.
	BlockNames bool `json:"block_names,omitempty"`
}

// Image is a guest's image: what the volume holds of it, and where it is active.
type Image struct {
	image.Image
	Writers []string `json:"writers"` // the nodes where it is active; only they may write it, if there are any
	Barred  []string `json:"barred"`  // the nodes that may not write it until they activate it again
	// WritersUnknown means that no replica has answered. Writers and Barred are empty then.
	WritersUnknown bool `json:"writers_unknown,omitempty"`
}

// imageRequest activates or deactivates an image. WaitSec limits the wait for a primary, and 0
// means requestTimeout. Chain includes the image's snapshot files (image.Chain).
type imageRequest struct {
	Path    text.Name `json:"path"`
	WaitSec int       `json:"wait_sec"`
	Chain   bool      `json:"chain"`
}

type clientRequest struct {
	Client   string        `json:"client"` // address or network
	ReadOnly bool          `json:"read_only"`
	Squash   volume.Squash `json:"squash"`
}

type addressRequest struct {
	Address string `json:"address"` // host:port
}

type moveRequest struct {
	From string `json:"from"`
	To   string `json:"to"` // "": the agent chooses
}

type replicasRequest struct {
	Replicas int `json:"replicas"`
}

type primaryRequest struct {
	Node string `json:"node"`
}

// OKToStop is the answer to GET /v1/ok-to-stop?node=NAME. Without a name it is about the agent's own node.
type OKToStop struct {
	OK       bool              `json:"ok"`
	Blockers []replica.Blocker `json:"blockers"`
}

// SurvivalRequest makes the agent's node continue without others (replica.Node.Survive). Without Do, it is
// a dry run.
type SurvivalRequest struct {
	Without []string `json:"without"`
	Volumes []string `json:"volumes,omitempty"` // that continue although the local replica is incomplete
	Do      bool     `json:"do"`
}
