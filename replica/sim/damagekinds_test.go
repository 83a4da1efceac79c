package sim

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"trinas/replica"
)

// fileKind is one kind of file in a data directory.
type fileKind struct {
	name string
	// pattern is a regular expression for the path. VOL stands for a volume's directory, and ID for
	// 16 hex digits. A file that is written under the name PATH.new first needs no second pattern.
	pattern string
	// describedBy names the kind of file that holds this one's checksums, length or position.
	describedBy string
	// untested is the reason why the matrix does not damage this kind.
	untested string

	// The other fields say how a cell gets such a file. Their zero values suit most kinds.

	injuries []injury     // those that can apply; nil: all
	agents   []agentState // those in which the file exists; nil: all
	roles    []damageRole // those in which the file exists; nil: primary, secondary and source
	options  func(*replica.Options)
	// change makes the agent rewrite the file, so that an older copy differs.
	change func(*damageRun)
	// create makes the agent create a short-lived file, just before the damage.
	create func(*damageRun)
	// crash adds what a power loss at the worst moment leaves on the disk.
	crash func(*damageRun)
	// pick chooses among the matching paths, which are sorted. nil: the last.
	pick func(r *damageRun, paths []string) string
	// aim chooses the byte to hit. nil: usedOffset.
	aim func(r *damageRun, path string) int64
}

// fileKinds lists every kind of file in a data directory. A node that creates any other file fails
// TestDamageMatrix.
func fileKinds() []fileKind {
	return slices.Concat(volumeFileKinds(), nodeFileKinds(), untestedFileKinds())
}

func volumeFileKinds() []fileKind {
	const object, sums = `VOL/objects/[0-9a-f]{2}/ID`, `VOL/sums/ID/ID`
	marker := []injury{fileRemoved, olderCopy} // an empty file can only vanish or reappear
	tableFile := func(o *replica.Options) { o.WholeTableBytes = 1 }
	slow := func(o *replica.Options) { o.ResyncBytesPerSecond = 256 << 10 }
	secondary := []damageRole{onSecondary}
	return []fileKind{
		{name: "object", pattern: object, describedBy: "checksums", pick: objectOf(plainImage)},
		{name: "small-object", pattern: object, describedBy: "small-checksums", pick: objectOf(smallImage)},
		{name: "snapshot-layer", pattern: object, describedBy: "checksums", pick: objectOf(layeredImage)},
		{name: "top-layer", pattern: object, describedBy: "checksums", pick: (*damageRun).topLayer},
		{name: "checksums", pattern: sums, describedBy: "valid", pick: objectOf(plainImage)},
		{name: "small-checksums", pattern: `VOL/sums/small-ID`, describedBy: "valid"},
		{name: "valid", pattern: `VOL/sums/valid`, describedBy: "checkpoint"},
		{name: "checkpoint", pattern: `VOL/checkpoint`},
		{name: "table-reference", pattern: `VOL/checkpoint`, options: tableFile},
		{name: "table", pattern: `VOL/table\.ID`, describedBy: "table-reference", options: tableFile},
		{name: "verified", pattern: `VOL/verified`, change: (*damageRun).verifyTwice},
		{name: "write-intent", pattern: `VOL/claims/ID-\d+`, injuries: marker,
			create: (*damageRun).writeIndirectly, crash: (*damageRun).interruptIndirectWrite},
		{name: "resyncing", pattern: `VOL/resyncing`, injuries: marker, roles: secondary, options: slow,
			create: (*damageRun).beginResync},
		{name: "lost-block", pattern: `VOL/lost/(block-)?ID-\d+`, injuries: marker, create: (*damageRun).loseObject},
		{name: "rebuild-stage", pattern: `rebuild/ID/stage`, roles: secondary, options: slow,
			create: (*damageRun).beginRebuild},
		{name: "rebuild-old", pattern: `rebuild/ID/old/.+`, roles: secondary, options: slow,
			injuries: []injury{fileRemoved, fileTruncated, byteFlipped, blockZeroed}, // it never changes
			create:   (*damageRun).beginRebuild, pick: firstPath},
	}
}

func nodeFileKinds() []fileKind {
	const segment = `log/\d{10}\.wal`
	zeros := []injury{fileRemoved, fileTruncated, byteFlipped} // the file holds zeros, and never changes
	start := func(*damageRun, string) int64 { return 0 }
	witness := []damageRole{onWitness}
	restart := (*damageRun).restartTwice
	return []fileKind{
		{name: "segment", pattern: segment, describedBy: "log-index", pick: segmentFromEnd(0), aim: (*damageRun).lateFrame},
		{name: "sealed-segment", pattern: segment, describedBy: "log-index", pick: segmentFromEnd(1), aim: (*damageRun).lateFrame,
			options: func(o *replica.Options) { o.LogBytes = 4 * o.SegmentBytes }, create: (*damageRun).sealSegment},
		{name: "spare-segment", pattern: segment, injuries: zeros, aim: start},
		{name: "log-index", pattern: `log/index`, agents: []agentState{agentStopped}, change: restart},
		{name: "log-end", pattern: `log/end`, change: restart,
			agents: []agentState{agentRunning, agentStopped}}, // it is never synced, so a crash may leave it empty
		{name: "identity", pattern: `node\.json`, change: (*damageRun).renewKeys},
		{name: "cluster-state", pattern: `cluster/state`, describedBy: "cluster-state-2"},
		{name: "cluster-state-2", pattern: `cluster/state-2`},
		{name: "incarnations", pattern: `lives\.json`, change: restart},
		{name: "addresses", pattern: `addresses\.json`, change: (*damageRun).changeAddresses},
		{name: "last-contact", pattern: `touched\.json`, change: restart},
		{name: "ballast", pattern: `(log/)?ballast`, injuries: zeros, pick: firstPath, aim: start},
		{name: "votes", pattern: `votes`, roles: witness},
		{name: "witness-identity", pattern: `node\.json`, roles: witness, change: (*damageRun).renewKeys},
		{name: "witness-state", pattern: `cluster/state`, describedBy: "cluster-state-2", roles: witness},
		{name: "witness-incarnations", pattern: `lives\.json`, roles: witness, change: restart},
	}
}

func untestedFileKinds() []fileKind {
	const agent = "only the agent uses it, the simulation runs none, and no volume depends on it"
	return []fileKind{
		{name: "new-segment", pattern: `log/new\.wal`, untested: "it is never read, and a start removes it"},
		{name: "probe", pattern: `(VOL|cluster)/probe`, untested: "it is written before each time that it is read"},
		{name: "ages", pattern: `ages\.json`, untested: "without it the trash only expires later, and package expiry tests its damage"},
		{name: "temporary", pattern: `rebuild/ID\.ID\.temp/.+`, untested: "a start deletes it unread"},
		{name: "parked-log", pattern: `log/parked/ID(\.new)?/.+`, untested: "it is a log like the node's, and its replica is out of service already"},
		{name: "leaving", pattern: `VOL/leaving`, untested: "its replica is no longer part of the volume"},
		{name: "removed", pattern: `removed\.json`, untested: "its node is no longer part of the cluster"},
		{name: "unfinished", pattern: `unfinished`, untested: "its directory belongs to no node"},
		{name: "moved-identity", pattern: `node\.json\.moved`, untested: "its directory belongs to no node"},
		{name: "forced-recovery", pattern: `survive\.json`, untested: "it exists only after the loss of a majority"},
		{name: "probe", pattern: `(log/|VOL/)?probe`, untested: "it is overwritten before it is read"},
		{name: "events", pattern: `events\.(log|old)`, untested: agent},
		{name: "alerts", pattern: `alert\.json`, untested: agent},
		{name: "space-history", pattern: `growth\.json`, untested: agent},
		{name: "drill", pattern: `drill`, untested: agent},
	}
}

func fileKindNamed(name string) fileKind {
	kinds := fileKinds()
	return kinds[slices.IndexFunc(kinds, func(k fileKind) bool { return k.name == name })]
}

func pathPattern(pattern string) *regexp.Regexp {
	const id = `[0-9a-f]{16}`
	return regexp.MustCompile("^(" + strings.NewReplacer("VOL", "volumes/"+id, "ID", id).Replace(pattern) + ")$")
}

// knownPaths matches the paths of all kinds.
var knownPaths = sync.OnceValue(func() *regexp.Regexp {
	var patterns []string
	for _, k := range fileKinds() {
		patterns = append(patterns, k.pattern)
	}
	return pathPattern("(" + strings.Join(patterns, "|") + `)(\.new)?`)
})

// Goal: the matrix also knows the files that no simulated node creates, such as the agent's own.
// Method: the package's purge script names everything at the top of a data directory. Other tests
// compare that script with what trinas wipe removes.
func TestDamageMatrix_KnowsPurgedFiles(t *testing.T) {
	script, err := os.ReadFile("../../debian/trinas.postrm")
	if err != nil {
		t.Fatal(err)
	}
	list := regexp.MustCompile(`(?s)for name in (.*?); do`).FindSubmatch(script)
	if list == nil {
		t.Fatal("debian/trinas.postrm has no list of names: adapt this test to the script")
	}
	for name := range strings.FieldsSeq(strings.ReplaceAll(string(list[1]), `\`, " ")) {
		isDirectory := name == "volumes" || slices.ContainsFunc(fileKinds(), func(k fileKind) bool {
			return strings.HasPrefix(k.pattern, name+"/")
		})
		if !isDirectory && !knownPaths().MatchString(name) {
			t.Errorf("debian/trinas.postrm removes %s, which is of no known kind: add it to fileKinds", name)
		}
	}
}
