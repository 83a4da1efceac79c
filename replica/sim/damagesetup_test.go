package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file builds the cluster of one cell of TestDamageMatrix, and damages it.

// The files in the volume.
const (
	plainImage   = "plain"   // sparse, with data in two extents
	smallImage   = "small"   // too small for a checksum file of its own
	layeredImage = "layered" // has a snapshot
	fillerImage  = "filler"  // overwritten to fill the log
	largeImage   = "large"   // gets indirect writes; only in the cells that need them

	damageSnapshot = "snap"
	// windowBytes is the part of each extent that is ever written, except in largeImage.
	windowBytes      = 256 << 10
	damageCheckpoint = 2 * time.Second // the checkpoint interval
)

// damageRun is one run of one cell.
type damageRun struct {
	c     *Cluster
	t     *testing.T
	cell  damageCell
	rng   *rand.Rand
	vol   volume.ID
	story []string

	victim   uint64   // the damaged node, or its replacement
	healthy  []uint64 // the other two nodes
	lagging  uint64   // a healthy node that is down until its resync; 0: none
	refusal  error    // why the victim does not start; nil if it does
	offset   int64    // the byte of the file that the damage has hit
	commands int      // how many commands the admin had to run

	files    map[string]volume.Attr
	model    map[string][]byte // what each file must hold
	snapshot []byte            // what damageSnapshot must hold; nil once it is deleted
	topID    string            // the object that is the top layer of layeredImage
	copies   []olderFiles      // oldest first

	mu      sync.Mutex
	created map[string]bool // the paths of all files that any node has had

	strayAt int // in largeImage: data in a hole whose write intent is lost; 0: none
}

// olderFiles holds the cell's file and the file that describes it, as they were at one time.
type olderFiles struct {
	path               string
	content, describer []byte
}

func (r *damageRun) tell(format string, args ...any) {
	r.story = append(r.story, fmt.Sprintf("%8.2fs ", time.Since(r.c.start).Seconds())+fmt.Sprintf(format, args...))
}

func (r *damageRun) startCluster() {
	options := func(o *replica.Options) {
		mergeEntries(o)
		o.LogBytes, o.CheckpointInterval = o.SegmentBytes, damageCheckpoint
		if r.cell.kind.options != nil {
			r.cell.kind.options(o)
		}
	}
	if r.cell.role == onWitness {
		r.c = New(r.t, r.rng.Uint64(), 2, options)
		r.victim, r.healthy = r.c.addWitness(0), []uint64{1, 2}
	} else {
		r.c = New(r.t, r.rng.Uint64(), 3, options)
		r.victim = 1 + r.rng.Uint64N(3)
		r.healthy = []uint64{r.victim%3 + 1, (r.victim+1)%3 + 1}
	}
	r.created, r.files, r.model = map[string]bool{}, map[string]volume.Attr{}, map[string][]byte{}
	for _, id := range r.members() {
		r.watchFiles(id)
	}
	r.keepCopy()
	r.vol = r.c.Volume("v")
	r.c.gather() // the nodes learn which features all of them support
}

func (r *damageRun) members() []uint64 { return append([]uint64{r.victim}, r.healthy...) }

func (r *damageRun) dataNodes() []uint64 {
	if r.cell.role == onWitness {
		return r.healthy
	}
	return r.members()
}

func (r *damageRun) disk() disk.FS { return r.c.nodes[r.victim-1].disk.FS() }

// watchFiles records the files that a node creates from now on. noteFiles adds the renamed ones.
func (r *damageRun) watchFiles(id uint64) {
	m := r.c.nodes[id-1]
	m.disk.OnOp(func(op, name string, off, n int64) error {
		if op == "create" {
			r.mu.Lock()
			r.created[name] = true
			r.mu.Unlock()
		}
		return m.trouble.hook(op, name, off, n)
	})
}

func (r *damageRun) noteFiles() {
	for _, m := range r.c.nodes {
		paths := filesBelow(m.disk.FS(), ".")
		r.mu.Lock()
		for _, name := range paths {
			r.created[name] = true
		}
		r.mu.Unlock()
	}
}

func (r *damageRun) checkFileKinds() {
	r.noteFiles()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.created)) {
		if !knownPaths().MatchString(name) {
			r.t.Errorf("a node has created %s, which is of no known kind: add it to fileKinds", name)
		}
	}
}

// filesBelow returns the sorted paths of all files below dir. It skips those that vanish meanwhile.
func filesBelow(fsys disk.FS, dir string) (paths []string) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := fsys.Stat(name); err == nil && info.Dir {
			paths = append(paths, filesBelow(fsys, name)...)
		} else if err == nil {
			paths = append(paths, name)
		}
	}
	return paths
}

// populate writes the files in three generations with a checkpoint after each, so that there are
// older copies. The last writes are only in the log.
func (r *damageRun) populate() {
	for _, name := range []string{plainImage, smallImage, layeredImage, fillerImage} {
		r.files[name] = r.createFile(name)
	}
	r.writeGeneration(128 << 10)
	if r.cell.kind.change != nil {
		r.cell.kind.change(r)
	}
	if r.cell.scope == bothFiles {
		if describer := fileKindNamed(r.cell.kind.describedBy); describer.change != nil {
			describer.change(r)
		}
	}
	if r.cell.role == onSource {
		r.lagging = r.healthy[1]
		r.stop(r.lagging, agentCrashed)
	}
	r.write(layeredImage, 0, 128<<10)
	r.takeSnapshot()
	r.writeGeneration(96 << 10)
	if r.cell.role == onSource {
		r.outrunLog()
	}
	r.writeGeneration(80 << 10)
	primary := r.victim
	if r.cell.role == onSecondary || r.cell.role == onWitness {
		primary = r.healthy[0]
	}
	r.mustLead(r.healthy[0]) // a new term, so that the votes change
	r.mustLead(primary)
	if r.cell.kind.create != nil {
		r.cell.kind.create(r)
	}
	r.touchExtents()
	time.Sleep(20 * time.Millisecond) // until the secondaries have logged the writes
}

func (r *damageRun) writeGeneration(runBytes int) {
	r.write(plainImage, 0, runBytes)
	r.write(plainImage, mib+64<<10, runBytes/2)
	r.write(smallImage, 0, 20<<10+100)
	r.write(layeredImage, 32<<10, runBytes)
	time.Sleep(damageCheckpoint + 500*time.Millisecond)
	r.keepCopy()
}

func (r *damageRun) takeSnapshot() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	r.c.must(r.c.Node(r.healthy[0]).TakeSnapshot(ctx, "v", damageSnapshot, []string{layeredImage}))
	r.snapshot = slices.Clone(r.model[layeredImage])
	objects := func() []string {
		time.Sleep(250 * time.Millisecond) // a secondary may learn of the commit only from a heartbeat
		return filesBelow(r.c.nodes[r.healthy[0]-1].disk.FS(), replica.VolumeDir(r.vol)+"/objects")
	}
	before := objects()
	r.write(layeredImage, 32<<10, blockBytes)
	for _, name := range objects() {
		if !slices.Contains(before, name) {
			r.topID = path.Base(name)
		}
	}
}

// locate returns the paths of the cell's file and of the file that describes it. A path is "" if
// there is no such file, or the cell does not need it.
func (r *damageRun) locate() (file, describer string) {
	find := func(kind fileKind) string {
		paths := r.pathsOf(kind)
		switch {
		case len(paths) == 0:
			return ""
		case kind.name == "checksums": // those of the cell's object
			return r.cell.kind.pick(r, paths)
		case kind.pick != nil:
			return kind.pick(r, paths)
		}
		return paths[len(paths)-1]
	}
	if r.cell.scope != fileAlone {
		describer = find(fileKindNamed(r.cell.kind.describedBy))
	}
	return find(r.cell.kind), describer
}

// pathsOf returns the sorted paths of the victim's files of one kind.
func (r *damageRun) pathsOf(kind fileKind) []string {
	pattern := pathPattern(kind.pattern)
	return slices.DeleteFunc(filesBelow(r.disk(), "."), func(name string) bool { return !pattern.MatchString(name) })
}

// keepCopy saves the cell's files for olderCopy.
func (r *damageRun) keepCopy() {
	r.noteFiles()
	if r.cell.injury != olderCopy {
		return
	}
	if file, describer := r.locate(); file != "" {
		older := olderFiles{path: file}
		older.content, _ = content(r.disk(), file)
		older.describer, _ = content(r.disk(), describer) // nil if there is none
		r.copies = append(r.copies, older)
	}
}

// olderThan returns a random copy in which the cell's files differ from their present content.
func (r *damageRun) olderThan(file, describer string) olderFiles {
	now, _ := content(r.disk(), file)
	describerNow, _ := content(r.disk(), describer)
	differing := slices.DeleteFunc(slices.Clone(r.copies), func(o olderFiles) bool {
		return bytes.Equal(o.content, now) ||
			r.cell.scope == bothFiles && (o.describer == nil || bytes.Equal(o.describer, describerNow))
	})
	if len(differing) == 0 {
		r.t.Fatalf("none of %d older copies of %s differs: give its kind a change function", len(r.copies), file)
	}
	return differing[r.rng.IntN(len(differing))]
}

// damage inflicts the cell's injury on the victim, and starts it again if it was stopped.
func (r *damageRun) damage() {
	cell := r.cell
	r.keepCopy()
	isMarker := slices.Equal(cell.kind.injuries, []injury{fileRemoved, olderCopy})
	if isMarker && cell.injury == olderCopy {
		r.outliveMarker()
	}
	r.stop(r.victim, cell.agent)
	if cell.agent == agentCrashed && cell.kind.crash != nil {
		cell.kind.crash(r)
	}
	file, describer := r.locate()
	var older olderFiles
	var offset int64
	switch {
	case isMarker && cell.injury == olderCopy:
		file = r.copies[len(r.copies)-1].path
	case file == "" || cell.scope != fileAlone && describer == "":
		r.t.Fatalf("node %d lacks the files to damage: it has %v", r.victim, filesBelow(r.disk(), "."))
	case cell.injury == olderCopy:
		older = r.olderThan(file, describer)
	case cell.injury != fileRemoved:
		offset = r.aimAt(cell.kind, file)
	}
	r.offset = offset
	r.inflict(cell.injury, file, offset, older.content)
	switch {
	case cell.scope == undescribed:
		r.inflict(fileRemoved, describer, 0, nil)
	case cell.scope == bothFiles && cell.kind.describedBy == "checksums":
		r.inflict(cell.injury, describer, offset/blockBytes*4, older.describer) // the same block's
	case cell.scope == bothFiles:
		r.inflict(cell.injury, describer, r.aimAt(fileKindNamed(cell.kind.describedBy), describer), older.describer)
	}
	r.start(r.victim)
}

func (r *damageRun) inflict(i injury, file string, offset int64, older []byte) {
	if i == fileTruncated && r.rng.IntN(2) == 0 {
		offset -= offset % blockBytes // as fsck does; a small file becomes empty
	}
	r.tell("DAMAGE on node %d: %s: %s, at byte %d", r.victim, file, i, offset)
	r.c.must(i.inflict(r.disk(), file, offset, older))
}

func (r *damageRun) aimAt(kind fileKind, file string) int64 {
	if kind.aim != nil {
		return kind.aim(r, file)
	}
	offset, err := usedOffset(r.disk(), file, r.rng)
	r.c.must(err)
	return offset
}

// outliveMarker waits until the agent has removed the cell's marker file.
func (r *damageRun) outliveMarker() {
	if len(r.copies) == 0 {
		r.t.Fatalf("node %d has no marker to put back", r.victim)
	}
	r.c.wait("the removal of the marker", func() bool { file, _ := r.locate(); return file == "" })
}
