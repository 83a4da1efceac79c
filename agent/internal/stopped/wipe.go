// Package stopped changes which node a host is, while no agent runs as that node: it wipes a node, or lets a
// reinstalled host continue as the one on its data disk.
//
// It must never touch a directory that an agent has locked, and never delete what its refusal has not named. Floor 10.
package stopped

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"trinas/agent/datadir"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/daemon"
	"trinas/replica"
	"trinas/replica/disk"
)

// Wipe deletes a node.
type Wipe struct {
	DataDir  string
	StateDir string // "": the agent has none
	Yes      string // the admin's confirmation, which must be what the refusal names
	Force    bool   // it may delete the only replica of a volume
}

// Wiped says what a Wipe has deleted.
type Wiped struct {
	What  string // in words, without the pools; "" if the directory held nothing
	Pools []Pool
}

// Run deletes nothing unless the agent is stopped, and the confirmation covers the loss. Its error then describes that.
func (w Wipe) Run() (Wiped, error) {
	var saved replica.Membership // in the state directory
	if w.StateDir != "" {
		lock, err := datadir.Exclusive(w.StateDir)
		if errors.Is(err, datadir.ErrInUse) {
			return Wiped{}, fmt.Errorf("state directory %s is %w: stop the agent first (systemctl stop trinas.socket trinas.service)", w.StateDir, datadir.ErrInUse)
		}
		if err == nil {
			defer lock.Release()
			saved, _ = replica.InspectStateDir(disk.OS(w.StateDir)) // the agent ignores a damaged copy
		}
	}
	lock, err := datadir.Exclusive(w.DataDir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && saved.Node != "":
		return w.wipeDiskless(saved)
	case errors.Is(err, fs.ErrNotExist):
		return Wiped{}, fmt.Errorf("there is no data directory %s: name the right one with --data-dir", w.DataDir)
	case errors.Is(err, datadir.ErrInUse):
		return Wiped{}, fmt.Errorf("%w: stop the agent first (systemctl stop trinas.socket trinas.service), or the trinas rescue that reads it", err)
	case err != nil:
		return Wiped{}, err
	}
	defer lock.Release()
	fsys := disk.OS(w.DataDir)
	loss, err := w.lossOf(fsys)
	if err != nil {
		return Wiped{}, err
	}
	if loss.nothing && saved.Node != "" {
		return w.wipeDiskless(saved)
	}
	if loss.nothing {
		return Wiped{}, nil
	}
	if err := w.confirm(loss); err != nil {
		return Wiped{}, err
	}
	pools := wipePools(loss.pools) // while the identity still names them
	if !loss.known {
		pools = keepPools(saved.Pools)
	}
	if w.StateDir != "" { // first, or an interruption would leave a diskless node
		if err := wipeStateDir(w.StateDir); err != nil {
			return Wiped{}, err
		}
	}
	if err := replica.Wipe(fsys); err != nil {
		return Wiped{}, fmt.Errorf("wipe %s: %w; the remaining files are unusable: run trinas wipe again", w.DataDir, err)
	}
	if err := removeOwnFiles(w.DataDir); err != nil {
		return Wiped{}, err
	}
	return Wiped{loss.what, pools}, nil
}

// confirm returns an error unless the admin has accepted the loss.
func (w Wipe) confirm(l loss) error {
	if w.Yes != l.word {
		return fmt.Errorf("%s; nothing was deleted: to proceed, add --yes %s", l, l.word)
	}
	if len(l.only) > 0 && !w.Force {
		return fmt.Errorf("%s; nothing was deleted: copy out what is needed with trinas rescue; if the rest is to be lost, add --force", l)
	}
	return nil
}

// wipeDiskless wipes a node of which only the copy in the state directory and the named pools are left.
func (w Wipe) wipeDiskless(m replica.Membership) (Wiped, error) {
	l := loss{word: m.Node}
	if len(m.Pools) > 0 { // any of its replicas may be there
		l = w.lossOfMember(m, nil)
	}
	l.what = fmt.Sprintf("the identity of node %s of cluster %s in %s", m.Node, m.Cluster, w.StateDir)
	if err := w.confirm(l); err != nil {
		return Wiped{}, err
	}
	pools := wipePools(l.pools)
	if err := wipeStateDir(w.StateDir); err != nil {
		return Wiped{}, err
	}
	return Wiped{l.what, pools}, nil
}

func wipeStateDir(dir string) error {
	return cmp.Or(replica.WipeStateDir(disk.OS(dir)), removeOwnFiles(dir, daemon.BootFile))
}

func removeOwnFiles(dir string, further ...string) error {
	for _, name := range append(agentuser.OwnFiles(), further...) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("wipe: %w", err)
		}
	}
	return nil
}

// loss is what a wipe would delete.
type loss struct {
	nothing bool
	known   bool // the node is, and so are its pools
	pools   []replica.PoolPlace
	word    string   // what --yes must say
	what    string   // in words
	only    []string // volumes that have no other replica
	paired  []string // volumes with a witness, whose other replica may lack the newest writes
}

func (l loss) String() string {
	text := "this would delete " + l.what + poolsText(l.pools)
	if len(l.only) > 0 {
		text += ", and with it the only replica of " + strings.Join(l.only, ", ")
	}
	if len(l.paired) > 0 {
		text += "; this node may have the only current copy of " + strings.Join(l.paired, ", ") +
			", unless trinas status on another node shows a primary for each"
	}
	return text
}

// lossOf says what a data directory holds. Members and volumes are as of when the agent last ran: the cluster cannot be asked, since the
// agent must be stopped, which keeps a wipe from a running node.
func (w Wipe) lossOf(fsys disk.FS) (loss, error) {
	m, err := replica.Inspect(fsys)
	switch {
	case errors.Is(err, replica.ErrNoIdentity):
		left, err := replica.Leftovers(fsys)
		if err != nil || !left {
			return loss{nothing: err == nil}, err
		}
		return loss{word: w.Yes, what: "what an interrupted init, join or wipe left in " + w.DataDir}, nil
	case m.Node == "":
		// There is data, and nobody can say whose: the whole path has to be typed.
		return loss{word: w.DataDir, what: "all data in " + w.DataDir + ", whose node is not known (" + err.Error() + ")"}, nil
	}
	return w.lossOfMember(m, err), nil
}

// lossOfMember is lossOf for a known node. err is why its cluster state cannot be read, or nil.
func (w Wipe) lossOfMember(m replica.Membership, err error) loss {
	here := []string{}
	l := loss{word: m.Node, known: true, pools: m.Pools}
	if m.Witness {
		l.what = fmt.Sprintf("witness %s of cluster %s in %s, with its votes", m.Node, m.Cluster, w.DataDir)
		return l
	}
	isWitness := func(id uint64) bool {
		return slices.ContainsFunc(m.Members, func(o replica.Member) bool { return o.ID == id && o.Witness })
	}
	keepsToo := func(id uint64) bool { return id != m.ID && !isWitness(id) }
	for _, v := range m.Volumes {
		if !slices.Contains(v.Replicas, m.ID) {
			continue
		}
		here = append(here, v.Name)
		if !slices.ContainsFunc(v.Replicas, keepsToo) {
			l.only = append(l.only, v.Name)
		} else if slices.ContainsFunc(v.Replicas, isWitness) {
			l.paired = append(l.paired, v.Name)
		}
	}
	l.what = fmt.Sprintf("node %s of cluster %s in %s", m.Node, m.Cluster, w.DataDir)
	if len(here) > 0 {
		l.what += ", with its replicas of " + strings.Join(here, ", ")
	}
	if err != nil { // the identity is good, the cluster's state is not: what else holds the volumes is unknown
		l.only = []string{"volumes that cannot be listed (" + err.Error() + ")"}
	} else if len(m.Members) <= 1 {
		l.what += ", the only node that it knows of its cluster"
	}
	return l
}
