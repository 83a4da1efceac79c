// Package statedir keeps a copy of a node's identity and of the cluster state in the state directory,
// which is on another disk than the data directory. A node whose data disk has failed runs from that
// copy.
//
// The copy must never hold votes, log positions that count, or the key of the certificate authority.
// Floor 3.
package statedir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/status"
)

// File is the name of the copy. It holds a Copy in JSON, sealed (disk.Seal).
const File = "identity"

const format = 1

// Copy is what a node needs to reach its cluster.
type Copy struct {
	Format   int              `json:"format"`
	Identity datadir.Identity `json:"identity"`
	// State is the cluster state without its secrets, as of the entry Index of the term Term. Index is 0
	// if the node has not received the state yet.
	State json.RawMessage `json:"state"`
	Index uint64          `json:"index"`
	Term  uint64          `json:"term"`
}

// Read returns the copy in a state directory, or datadir.ErrNoIdentity if there is none.
func Read(fsys disk.FS) (c Copy, err error) {
	body, err := disk.ReadSealed(fsys, File)
	if errors.Is(err, fs.ErrNotExist) {
		return c, datadir.ErrNoIdentity
	}
	if err == nil {
		err = json.Unmarshal(body, &c)
	}
	if err != nil {
		return c, fmt.Errorf("read the copy of this node's identity: %w; the agent rewrites it when it runs with its data disk", err)
	}
	if c.Format != format {
		return c, fmt.Errorf("%s has format %d, this version knows %d: install the trinas version that wrote it", fsys.Path(File), c.Format, format)
	}
	return c, nil
}

// Remove durably removes the copy, if there is one.
func Remove(fsys disk.FS) error {
	for _, name := range []string{File + ".new", File} {
		err := fsys.Remove(name)
		if err == nil {
			err = fsys.SyncDir(".")
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the copy of this node's identity: %w", err)
		}
	}
	return nil
}

// InMemory returns a data directory in memory that has the identity and the cluster state, and no log.
// Messages about it name the paths of dataDir.
func (c *Copy) InMemory(dataDir disk.FS) (disk.FS, error) {
	fsys := renamed{disk.NewMem(0).FS(), dataDir}
	if err := c.Identity.Save(fsys); err != nil || c.Index == 0 {
		return fsys, err
	}
	m, _, err := cluster.Open(fsys, c.Identity.Name)
	if err != nil {
		return nil, err
	}
	return fsys, m.Restore(c.State, c.Index, c.Term, nil)
}

type renamed struct {
	disk.FS
	as disk.FS
}

func (r renamed) Path(name string) string { return r.as.Path(name) }

// Keeper keeps the copy up to date.
type Keeper struct {
	Disk     disk.FS // the state directory
	Cluster  *cluster.Machine
	Identity func() *datadir.Identity // returns another pointer after each change

	written *datadir.Identity
	index   uint64
	term    uint64
	failure atomic.Pointer[error]
}

// Update writes the copy if the identity or the cluster state has changed. One goroutine calls it
// periodically.
func (k *Keeper) Update(context.Context) {
	id := k.Identity()
	if index, term := k.Cluster.Applied(); id == k.written && index == k.index && term == k.term {
		return
	}
	c := Copy{Format: format, Identity: *id}
	var body []byte
	var err error
	if c.State, c.Index, c.Term, err = k.Cluster.ForWitness(); err == nil {
		body, err = json.Marshal(c)
	}
	if err == nil {
		err = disk.ReplaceFile(k.Disk, File, disk.Seal(body))
	}
	if k.failure.Store(&err); err == nil {
		k.written, k.index, k.term = id, c.Index, c.Term
	}
}

// Failure returns why the copy is not up to date, or nil.
func (k *Keeper) Failure() error {
	if err := k.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Problems reports a Failure, for the node of that name.
func (k *Keeper) Problems(node string) (l status.Problems) {
	if err := k.Failure(); err != nil {
		l.Add(status.StateDirFailed, status.OnNodes(node), "check the free space and the disk under state_dir on that node",
			"the guests on %s may hang if its data disk fails, because it cannot update the copy of its identity: %v", node, err)
	}
	return l
}
