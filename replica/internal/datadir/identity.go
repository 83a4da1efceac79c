package datadir

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/transport"
)

// ErrNoIdentity means that the data directory belongs to no node.
var ErrNoIdentity = errors.New("this node belongs to no cluster yet: run trinas init or trinas join")

// Formats of a data directory. A version must not open a directory whose format it does not know.
const (
	identityFormat        = 1
	witnessFormat         = 2
	IndirectEntriesFormat = 3 // the log may contain indirect entries
	PoolsFormat           = 4 // the same, and the node has named pools
)

// FormatOf returns the format of a new data directory.
func FormatOf(witness bool) int {
	if witness {
		return witnessFormat
	}
	return identityFormat
}

// Identity is the content of node.json, which identifies the node that owns the data directory.
// Init and Join write it last. A directory without it belongs to no node.
type Identity struct {
	Format      int              `json:"format"`
	Cluster     string           `json:"cluster"` // 32 hex digits
	ClusterName string           `json:"cluster_name"`
	Node        uint64           `json:"node"`
	Name        string           `json:"name"`
	Witness     bool             `json:"witness,omitempty"`
	CA          string           `json:"ca"`
	Cert        string           `json:"cert"`
	Key         string           `json:"key"`
	Peers       []cluster.Member `json:"peers"` // as of the join; superseded by the cluster state

	// Keys holds the key fingerprints of all nodes, including this one (transport.Identity.Keys).
	Keys map[uint64]string `json:"keys,omitempty"`
	// Former holds this node's certificates from earlier CAs (transport.Identity.Former).
	Former []string `json:"former,omitempty"`
	// Subnet is Options.Subnet as of Init or Join. Earlier versions ignore it.
	Subnet string `json:"subnet,omitempty"`
	// LogID is the ID of the log that the node's last rebuild has begun, or 0. It keeps the node from
	// starting with its old log device. Earlier versions ignore it.
	LogID uint64 `json:"log_id,omitempty"`
	// Pools lists the node's named pools, sorted by name. Change it with WithPools.
	Pools []Pool `json:"pools,omitempty"`
}

// ReadIdentity reads and validates node.json. It returns ErrNoIdentity if there is none.
func ReadIdentity(fsys disk.FS) (Identity, error) {
	raw, err := disk.ReadFile(fsys, IdentityFile)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, ErrNoIdentity
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read the node's identity: %w", err)
	}
	path := fsys.Path(IdentityFile)
	var id Identity
	const next = "bring the file back from a backup, or join again with an empty data directory"
	if err := json.Unmarshal(raw, &id); err != nil {
		return Identity{}, fmt.Errorf("decode %s: %w; %s", path, err, next)
	}
	if HasWrongChecksum(raw) {
		return Identity{}, fmt.Errorf("%s is damaged: its checksum does not match; %s", path, next)
	}
	if id.Format != FormatOf(id.Witness) && (id.Witness || id.Format != IndirectEntriesFormat && id.Format != PoolsFormat) {
		return Identity{}, fmt.Errorf("%s has format %d, this version knows up to %d: install the trinas version that wrote it", path, id.Format, PoolsFormat)
	}
	if err := id.Transport().Validate(); err != nil {
		return Identity{}, fmt.Errorf("%s: %w; %s", path, err, next)
	}
	return id, nil
}

// Transport returns the identity in the form that connections use.
func (id Identity) Transport() transport.Identity {
	t := transport.Identity{Node: id.Node, CA: []byte(id.CA), Cert: []byte(id.Cert), Key: []byte(id.Key), Keys: id.Keys}
	for _, cert := range id.Former {
		t.Former = append(t.Former, []byte(cert))
	}
	// A malformed ID does not match the certificate, so Validate rejects it.
	hex.Decode(t.Cluster[:], []byte(id.Cluster))
	return t
}

// Commit saves the identity and removes UnfinishedFile, which assigns the data directory to this
// node. prepare must have been called first.
func (id Identity) Commit(fsys disk.FS) error {
	if err := id.Save(fsys); err != nil {
		return err
	}
	return ClearUnfinished(fsys)
}

// Save durably writes id to node.json.
func (id Identity) Save(fsys disk.FS) error {
	raw, err := json.MarshalIndent(id, "", " ")
	if err == nil {
		err = disk.ReplaceFile(fsys, IdentityFile, AddChecksum(append(raw, '\n')))
	}
	if err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}
	return nil
}
