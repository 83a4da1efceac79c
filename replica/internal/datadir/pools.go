package datadir

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Pool is the place of a named pool. Its replicas are in Path/Dir, which has VolumesDir and RebuildsDir as
// a data directory does. No other disk has a directory of the name Dir, so its presence proves that the
// right disk is mounted.
type Pool struct {
	Name string `json:"name"`
	Path string `json:"path"`
	Dir  string `json:"dir"` // PoolDirPrefix and 8 random hex digits
}

// PoolDirPrefix returns the start of the names that Pool.Dir can have for a node's pool.
func PoolDirPrefix(id *Identity, pool string) string {
	return fmt.Sprintf("pool-%s-%.8s-%d-", pool, id.Cluster, id.Node)
}

// NodeOfPoolDir returns the node whose pool of that name has the subdirectory dir, if that is of id's cluster.
func NodeOfPoolDir(id *Identity, pool, dir string) (node uint64, ok bool) {
	rest, ok := strings.CutPrefix(dir, fmt.Sprintf("pool-%s-%.8s-", pool, id.Cluster))
	number, _, _ := strings.Cut(rest, "-")
	node, err := strconv.ParseUint(number, 10, 64)
	return node, ok && err == nil
}

var poolDir = regexp.MustCompile(`^pool-.+-[0-9a-f]{8}-[0-9]+-[0-9a-f]{8}$`)

// IsPoolDir reports whether name has the form of Pool.Dir.
func IsPoolDir(name string) bool { return poolDir.MatchString(name) }

// WithPools returns the identity with these named pools. While there are any, it has a format that older
// releases refuse, because they would take the replicas in them for lost.
func (id Identity) WithPools(pools []Pool) Identity {
	if id.Pools = slices.Clone(pools); len(pools) > 0 {
		id.Format = PoolsFormat
	} else {
		id.Format = min(id.Format, IndirectEntriesFormat)
	}
	return id
}

// ArrivingFile marks the directory of a replica as the copy of an unfinished move between pools. That is the
// replica only if no pool has a checkpoint of it without this file.
const ArrivingFile = "arriving"
