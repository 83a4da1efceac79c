package status

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file reports disks with read errors, and the blocks that no replica can provide.

// MaxBadRuns bounds the runs of bad blocks that a volume's status lists.
const MaxBadRuns = 32

// BadBlocks lists the bytes of a volume that cannot be read, because no reachable replica has them.
type BadBlocks struct {
	Ranges []BadRange `json:"ranges"`
	More   int        `json:"more,omitempty"` // further runs of blocks, which are only counted
}

// BadRange is a run of such bytes in one file, or in its snapshots.
type BadRange struct {
	Guest  string    `json:"guest,omitempty"` // the number of the guest that owns the file
	Path   text.Name `json:"path"`
	Offset uint64    `json:"offset"`
	Bytes  uint64    `json:"bytes"`
	// Live says that the file itself is affected. Snapshots has the affected ones, the oldest first.
	Live      bool     `json:"live"`
	Snapshots []string `json:"snapshots,omitempty"`
	// IntactIn is the newest snapshot or restore point that has another version of these bytes.
	IntactIn string `json:"intact_in,omitempty"`
}

var (
	guestImage   = regexp.MustCompile(`^images/([0-9]+)/`)
	restorePoint = regexp.MustCompile(`^point=([0-9]+)-`)
	plainWord    = regexp.MustCompile(`^\w[\w./-]*$`)
)

// BadBlocksOf returns the bad blocks of a primary's replica, or nil if there are none.
func BadBlocksOf(v *volume.Volume) *BadBlocks {
	ranges, more := v.BadRanges(MaxBadRuns)
	if len(ranges) == 0 {
		return nil
	}
	b := &BadBlocks{More: more}
	for _, r := range ranges {
		listed := BadRange{Path: text.Name(r.Path), Offset: r.Offset, Bytes: r.Bytes, Live: r.Live, Snapshots: r.Snapshots, IntactIn: r.IntactIn}
		if m := guestImage.FindStringSubmatch(r.Path); m != nil {
			listed.Guest = m[1]
		}
		b.Ranges = append(b.Ranges, listed)
	}
	return b
}

// BadBlockProblems returns a problem for each file of the volume that has bad blocks.
func (v *VolumeStatus) BadBlockProblems() (l []Problem) {
	if v.BadBlocks == nil {
		return nil
	}
	var paths []text.Name
	byPath := map[text.Name][]BadRange{}
	for _, r := range v.BadBlocks.Ranges {
		if byPath[r.Path] == nil {
			paths = append(paths, r.Path)
		}
		byPath[r.Path] = append(byPath[r.Path], r)
	}
	for _, path := range paths {
		l = append(l, v.badFileProblem(byPath[path]))
	}
	if v.BadBlocks.More > 0 {
		l = append(l, BadBlocksFound.Problem(Object{Volume: v.Name}, "they are listed once the others are dealt with",
			"volume %s has further bad blocks: up to %d more ranges", v.Name, v.BadBlocks.More))
	}
	return l
}

// badFileProblem describes the ranges of one file.
func (v *VolumeStatus) badFileProblem(ranges []BadRange) Problem {
	first := ranges[0]
	p := Problem{Severity: Warning, Check: BadBlocksFound.Name, Guests: first.Guest, Object: Object{Volume: v.Name, File: first.Path}}
	p.Next = "no running guest needs them; delete those snapshots, or let them expire"
	if i := slices.IndexFunc(ranges, func(r BadRange) bool { return r.Live }); i >= 0 {
		p.Severity, p.Next = Critical, v.nextForLiveRange(ranges[i])
	}
	for _, r := range v.Replicas {
		if r.Role != RoleWitness && (r.State == Outdated || r.State == Failed) {
			p.Next = fmt.Sprintf("bring back the replica on %s, which may have them; otherwise, %s", r.Node, p.Next)
			break
		}
	}
	var places []string
	for _, r := range ranges {
		places = append(places, fmt.Sprintf("%s at byte %d %s", text.Bytes(r.Bytes), r.Offset, r.where()))
	}
	owner := ""
	if first.Guest != "" {
		owner = " of guest " + first.Guest
	}
	p.Text = fmt.Sprintf("%s%s in volume %s has bad blocks that no replica can supply: %s", text.Line(string(first.Path)), owner, v.Name, strings.Join(places, "; "))
	return p
}

// where says which versions of the file have the range.
func (r BadRange) where() string {
	const most = 4
	var in []string
	if r.Live {
		in = []string{"the file"}
	}
	for _, name := range r.Snapshots[:min(len(r.Snapshots), most)] {
		in = append(in, "snapshot "+text.Line(name))
	}
	if n := len(r.Snapshots) - most; n > 0 {
		in = append(in, fmt.Sprintf("%d later ones", n))
	}
	return "in " + text.List(in, "and")
}

func (v *VolumeStatus) nextForLiveRange(r BadRange) string {
	const cure = "; overwriting or discarding a bad block cures it"
	path := argument(string(r.Path), "PATH")
	switch point := restorePoint.FindStringSubmatch(r.IntactIn); {
	case point != nil:
		return fmt.Sprintf("a restore point has an earlier version of byte %d: get the affected file with trinas points mount %s DIRECTORY --at %s%s",
			r.Offset, point[1], r.IntactIn, cure)
	case r.IntactIn != "" && !volume.IsAutomatic(r.IntactIn):
		return fmt.Sprintf("snapshot %s has an earlier version of byte %d: copy it with trinas image clone %s %s NEW --snapshot %s%s",
			text.Line(r.IntactIn), r.Offset, v.Name, path, argument(r.IntactIn, "NAME"), cure)
	}
	return fmt.Sprintf("restore the affected data from a backup or a mirror, or save the rest with trinas image export %s %s FILE --skip-bad-blocks%s", v.Name, path, cure)
}

// argument returns a user's name for a printed command, or the placeholder if a shell would not take the
// name as it is.
func argument(name, placeholder string) string {
	if plainWord.MatchString(name) {
		return name
	}
	return placeholder
}

// addDiskErrors reports a node whose disk has had read errors.
func (l *Problems) addDiskErrors(n *NodeStatus) {
	if n.ReadErrors == 0 {
		return
	}
	l.Add(DiskErrors, OnNodes(n.Name), "check it with smartctl, and run trinas verify VOLUME --repair for each of its volumes; "+
		"to replace it, restart the agent without it, mount an empty one and run trinas node rebuild on "+n.Name,
		"the data disk of %s has read errors: %s since the agent started", n.Name, unreadableSectors(n.ReadErrors))
}

func unreadableSectors(count int) string {
	if count == 1 {
		return "1 unreadable sector"
	}
	return fmt.Sprintf("%d unreadable sectors", count)
}

// CanSpare reports whether a volume can give up its replica on a node. The other replicas must be a
// current majority, and have neither known damage nor read errors. Otherwise this one may have the last
// good copy of some block.
func CanSpare(st *Status, id volume.ID, node uint64) bool {
	i := slices.IndexFunc(st.Volumes, func(v VolumeStatus) bool { return v.ID == id })
	if i < 0 {
		return false
	}
	v := &st.Volumes[i]
	t := st.tally(v, node)
	return t.safe >= 0 && !slices.ContainsFunc(t.current, func(other uint64) bool { return st.hasReadErrors(v.replicaOn(st.nodeByID(other).Name)) })
}

// BlockedVolumes returns the volumes that have no primary, or no majority that can store a write.
func BlockedVolumes(st *Status) (ids []volume.ID) {
	for i := range st.Volumes {
		if v := &st.Volumes[i]; v.Primary == "" || st.tally(v).spare < 0 {
			ids = append(ids, v.ID)
		}
	}
	return ids
}
