package setup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/datadir"
	"trinas/agent/internal/prepare"
	"trinas/agent/internal/sizing"
	"trinas/replica"
	"trinas/replica/disk"
)

// This file decides where trinas prepare mounts a file system, and what that means for the node.

// preparedDir is the data directory of a node that has chosen none.
const preparedDir = "/srv/trinas"

// poolName repeats the node's rule, so that no disk is formatted for a pool that it would refuse.
var poolName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

// PrepareRequest returns the request for a pool, or for the data directory if pool is "". dir may be "" too.
func (h Host) PrepareRequest(pool, dir string) (prepare.Request, error) {
	r := prepare.Request{Dir: h.Config.DataDir, LogBytes: sizing.LogReservation(h.Config.Log)}
	switch {
	case pool != "" && (!poolName.MatchString(pool) || strings.EqualFold(pool, replica.DefaultPool)):
		return r, fmt.Errorf("--pool %q: use 1 to 63 letters, digits and the characters _.-; for the default pool, leave out --pool", pool)
	case pool != "":
		r.Purpose, r.Dir = prepare.ForPool, cmp.Or(h.poolNamed(pool).Path, preparedDir+"-"+pool)
	case filepath.Base(dir) == replica.LogDir:
		r.Purpose = prepare.ForLog
	case r.Dir == h.DefaultDir && h.IsOnRoot(r.Dir) && (hasIdentity(r.Dir) || !h.IsMember()): // else its disk belongs there
		r.Dir = preparedDir
	}
	r.Dir = cmp.Or(dir, r.Dir)
	err := h.checkPath(r.Dir)
	if err == nil {
		r.Dir = resolve(r.Dir)
		err = datadir.LookForDisk(filepath.Dir(r.Dir))
	}
	if err != nil {
		return r, fmt.Errorf("directory %s: %w", r.Dir, err)
	}
	return r, nil
}

// IsMember reports whether this host is in a cluster. It asks the state directory first, because the data disk may have failed.
func (h Host) IsMember() bool {
	if h.Config.StateDir != "" {
		if _, err := replica.InspectStateDir(disk.OS(h.Config.StateDir)); err == nil {
			return true
		}
	}
	return hasIdentity(h.Config.DataDir)
}

func (h Host) poolNamed(name string) replica.PoolPlace {
	m, _ := replica.Inspect(disk.OS(h.Config.DataDir)) // a node without its data directory uses no pool
	if i := slices.IndexFunc(m.Pools, func(p replica.PoolPlace) bool { return p.Name == name }); i >= 0 {
		return m.Pools[i]
	}
	return replica.PoolPlace{}
}

// Use is what remains to be done with a prepared directory.
type Use struct {
	Choose  bool   // record it as the data directory
	AddPool bool   // add it as a pool
	Next    string // a command for the admin
}

// NextInit is the next step of a host that is in no cluster.
const NextInit = "trinas init"

// UseOf examines the mounted directory of a request.
func (h Host) UseOf(r prepare.Request, pool string) Use {
	own := resolve(h.Config.DataDir)
	if h.IsMember() {
		return h.useForMember(r, pool, own)
	}
	switch {
	case checkEmpty(r.Dir) != nil:
		return Use{Next: "trinas node resume"}
	case r.Purpose == prepare.ForPool:
		return Use{Next: fmt.Sprintf("trinas pool add %s %s", pool, r.Dir)}
	}
	return Use{Choose: r.Purpose == prepare.ForData && r.Dir != own, Next: NextInit}
}

func (h Host) useForMember(r prepare.Request, pool, own string) Use {
	dir := r.Dir
	switch r.Purpose {
	case prepare.ForPool:
		return useForPool(h.poolNamed(pool), dir)
	case prepare.ForLog:
		dir = filepath.Dir(dir)
	}
	switch {
	case dir != own && checkEmpty(dir) == nil:
		return Use{Next: "trinas node move-data " + dir}
	case dir == own && (!hasIdentity(dir) || replica.LacksLog(disk.OS(dir))):
		return Use{Next: "trinas node rebuild"}
	}
	return Use{}
}

func useForPool(p replica.PoolPlace, dir string) Use {
	switch hasReplicas := slices.Contains(entriesOf(dir), p.Dir); {
	case p.Name == "" || hasReplicas:
		return Use{AddPool: p.Name == "" || resolve(p.Path) != dir}
	case resolve(p.Path) == dir:
		return Use{Next: "trinas pool rebuild " + p.Name}
	}
	return Use{Next: fmt.Sprintf("trinas pool move %s %s", p.Name, dir)}
}

func (h Host) preparingFile() string { return filepath.Join(h.Machine.Root, "run/trinas-preparing") }

// WhilePreparing keeps a new node from joining automatically until do has succeeded. The node could otherwise
// create its log just before ZFS mounts the log's dataset over it.
func (h Host) WhilePreparing(do func() error) error {
	if h.IsMember() {
		return do()
	}
	if err := os.WriteFile(h.preparingFile(), nil, 0o644); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return os.Remove(h.preparingFile())
}

func (h Host) checkNotPreparing() error {
	if _, err := os.Stat(h.preparingFile()); err == nil {
		return fmt.Errorf("trinas prepare has not finished on this node: wait for it, or repeat it; to do without it, delete %s", h.preparingFile())
	}
	return nil
}
