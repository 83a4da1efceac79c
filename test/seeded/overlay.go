package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// This file writes a build overlay for Go's standard library, under which a synctest bubble runs the
// same way each time. The process must have GOMAXPROCS=1 and GOGC=off, and run one bubble at a time.

// edit replaces the only occurrence of some text in a file below GOROOT/src.
type edit struct {
	purpose  string
	file     string
	old, new string
}

func insertAfter(purpose, file, anchor, text string) edit {
	return edit{purpose, file, anchor, anchor + text}
}

// notATest is the message with which any program other than a test ends under the overlay.
const notATest = "this program was built with the seeded runtime, whose random numbers are predictable: only tests may use it"

// edits are written for Go 1.27.
func edits() []edit {
	return []edit{
		insertAfter("refuse to run any program that go test has not built", "runtime/proc.go",
			"doInit(runtime_inittasks) // Must be before defer.\n",
			fmt.Sprintf("if seededTestBinary != \"1\" { fatal(%q) }\n", notATest)),
		{"let the runtime see whether go test has built it", "runtime/proc.go", "// The main goroutine.\n",
			"//go:linkname seededTestBinary testing.testBinary\nvar seededTestBinary string\n\n// The main goroutine.\n"},
		{"let the package testing share that", "testing/testing.go", "var testBinary =", "//go:linkname testBinary\nvar testBinary ="},

		// One stream of random numbers for each bubble decides the order of maps, of select and of timers
		// that are due together. It also feeds math/rand and crypto/rand, and so Raft's timeouts.
		insertAfter("keep a bubble's random state", "runtime/synctest.go", "type synctestBubble struct {\n", "draws uint64\n"),
		insertAfter("let the variable SCHEDULE choose the stream", "runtime/synctest.go", "\tconst synctestBaseTime = 946684800000000000",
			"\nfor _, c := range gogetenv(\"SCHEDULE\") { bubble.draws = (bubble.draws + uint64(c)) * 0xd6e8feb86659fd93 }"),
		insertAfter("draw from the bubble's stream", "runtime/rand.go", "func rand() uint64 {\n", `if b := getg().bubble; b != nil {
			b.draws += 0x9e3779b97f4a7c15
			x := (b.draws ^ b.draws>>32) * 0xd6e8feb86659fd93
			x = (x ^ x>>32) * 0xd6e8feb86659fd93
			return x ^ x>>32
		}
		`),
		{"fix the keys of the maps' hash function", "runtime/rand.go", "globalRand.state.Init(*seed)", "globalRand.state.Init([32]byte{1})"},
		{"order select by that stream", "runtime/select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
		insertAfter("draw once for each timer", "runtime/time.go", "\toldPeriod := t.period\n", "if t.isFake && t.rand == 0 { t.rand = rand32() | 1 }\n"),
		{"order timers by that and by their time", "runtime/time.go", "return tw.timer.rand < other.timer.rand",
			"x := uint32(uint64(tw.when) * 0x9e3779b97f4a7c15 >> 32)\nreturn (tw.timer.rand^x)*0x9e3779b1 < (other.timer.rand^x)*0x9e3779b1"},
		{"feed crypto/rand from that stream", "crypto/internal/sysrand/rand.go", "func Read(b []byte) {\n", `func Read(b []byte) {
			for i := range b { b[i] = byte(draw()) }
		}

		//go:linkname draw runtime.rand
		func draw() uint64

		func readFromKernel(b []byte) {
		`},

		// Addresses must not decide anything, because a replayed scenario has others than its seed. They
		// decide the order of a map of pointers, and when a timer that nobody waits for leaves its heap.
		{"do not draw when a timer enters its heap", "runtime/time.go", "t.rand = cheaprand()", ""},
		{"count a context's children", "context/context.go", "children map[canceler]struct{}", "added int\nchildren map[canceler]int"},
		{"keep a number for each child", "context/context.go", "make(map[canceler]struct{})", "make(map[canceler]int)"},
		{"number the children", "context/context.go", "p.children[child] = struct{}{}", "p.added++\np.children[child] = p.added"},
		insertAfter("import what sorts them", "context/context.go", "import (\n", "\"maps\"\n\"slices\"\n"),
		{"cancel the oldest child first", "context/context.go", "for child := range c.children {",
			"for _, child := range slices.SortedFunc(maps.Keys(c.children), func(a, b canceler) int { return c.children[a] - c.children[b] }) {"},

		// The real clock must not decide anything.
		insertAfter("never preempt, and never hand over during a system call", "runtime/proc.go",
			"func retake(now int64) uint32 {\n", "if gomaxprocs == 1 { return 0 }\n"),
		insertAfter("keep mutexes out of starvation mode", "runtime/sema.go",
			"func internal_sync_nanotime() int64 {\n", "if getg().bubble != nil { return 1 }\n"),
		insertAfter("never wake the scavenger", "runtime/mgcscavenge.go",
			"func (s *scavengerState) wake() {\n", "if gomaxprocs == 1 { s.sysmonWake.Store(0); return }\n"),

		// The runtime's own goroutines must not change the order of the bubble's.
		{"do not poll the global run queue by turns", "runtime/proc.go", "if pp.schedtick%61 == 0 &&", "if gomaxprocs > 1 && pp.schedtick%61 == 0 &&"},
		insertAfter("let only the bubble's goroutines run next", "runtime/proc.go",
			"func runqput(pp *p, gp *g, next bool) {\n", "next = next && gp.bubble != nil\n"),

		// The garbage collector must not change it either.
		{"leave each sync.Pool as it is", "runtime/mgc.go", "if poolcleanup != nil {", "if poolcleanup != nil && gomaxprocs > 1 {"},
		insertAfter("collect garbage only while the whole bubble sleeps", "runtime/synctest.go",
			"\tfor {\n\t\tunlock(&bubble.mu)\n", `if gcController.heapLive.Load() > 2*gcController.heapMarked+64<<20 {
			gp.bubble = nil
			GC()
			gp.bubble = bubble
		}
		`),

		// Each run is a new process, which would spend a fifth of its time on page faults.
		insertAfter("ask for huge pages", "runtime/mem_linux.go", "func sysMapOS(v unsafe.Pointer, n uintptr, vmaName string) {\n",
			"defer madvise(v, n, _MADV_HUGEPAGE)\n"),
	}
}

// errOtherGo means that the installed Go has changed where the overlay edits it.
var errOtherGo = errors.New("this version of Go needs new edits in test/seeded/overlay.go")

// overlay holds the texts that replace files in a build, by the files' absolute paths.
type overlay map[string]string

// seededLibrary returns the edited files of the library in src.
func seededLibrary(src string) (overlay, error) {
	texts := overlay{}
	for _, e := range edits() {
		path := filepath.Join(src, e.file)
		if _, read := texts[path]; !read {
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("%w: to %s: %w", errOtherGo, e.purpose, err)
			}
			texts[path] = string(b)
		}
		if n := strings.Count(texts[path], e.old); n != 1 {
			return nil, fmt.Errorf("%w: to %s, %s must contain %q once, and contains it %d times", errOtherGo, e.purpose, path, e.old, n)
		}
		texts[path] = strings.Replace(texts[path], e.old, e.new, 1)
	}
	return texts, nil
}

// write stores the overlay in dir. It returns the file to pass to go test -overlay.
func (o overlay) write(dir string) (string, error) {
	replace := map[string]string{}
	for path, text := range o {
		replace[path] = filepath.Join(dir, fmt.Sprintf("overlay-%d.txt", len(replace)))
		if err := os.WriteFile(replace[path], []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	name := filepath.Join(dir, "overlay.json")
	return name, os.WriteFile(name, index, 0o644)
}
