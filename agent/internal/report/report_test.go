package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/ask/asktest"
	"trinas/agent/journal"
)

func TestTopic_WireFormat(t *testing.T) { asktest.Check(t, "report", Topic) }

// Goal: an agent whose status hangs delivers its other files in time. Repeated reports do not add to
// what hangs, and the file is back once the hang has ended.
func TestAgent_HangingSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		released := make(chan struct{})
		a := &Agent{Config: config.Default, Events: func() []journal.Entry { return []journal.Entry{{Event: "peer-down"}} },
			Status: func(context.Context) control.Status {
				calls.Add(1)
				<-released
				return control.Status{}
			}}
		missing := func() (names []string) {
			for _, p := range a.Own(t.Context()) {
				if p.Missing != "" || p.Text == "" {
					names = append(names, p.Name)
				}
			}
			return names
		}
		for range 3 {
			began := time.Now()
			if got := missing(); !slices.Equal(got, []string{"status.json"}) || time.Since(began) != agentWait {
				t.Errorf("missing after %s: %q", time.Since(began), got)
			}
		}
		if calls.Load() != 1 {
			t.Errorf("%d calls hang, want 1", calls.Load())
		}
		close(released)
		synctest.Wait()
		if got := missing(); got != nil {
			t.Errorf("missing after the hang: %q", got)
		}
	})
}

// Goal: a long file is cut between lines, a log keeps its newest lines, and the part says so.
func TestCollect_Limit(t *testing.T) {
	read := func(context.Context) (string, error) { return "first\nsecond\nthird\n", nil }
	got := new(Collector).Collect(t.Context(), []Source{
		{Name: "table", Read: read, MaxBytes: 15}, {Name: "log", Read: read, MaxBytes: 13, IsLog: true}, {Name: "fits", Read: read, MaxBytes: 19},
	})
	want := []Part{
		{Name: "table", Text: "first\nsecond\n", Missing: "its end is cut off, because it exceeds 15 B"},
		{Name: "log", Text: "second\nthird\n", Missing: "its start is cut off, because it exceeds 13 B"},
		{Name: "fits", Text: "first\nsecond\nthird\n"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

// Goal: whatever another node sends, the files stay in its directory and cannot control a terminal.
func TestArchive_ForeignNames(t *testing.T) {
	a := Archive{Node: "n1"}
	a.Add(NodeDir(".."), Part{Name: "../../x", Text: "a\x1b[2J\n"}, Part{Text: "nameless"})
	packed, err := a.Pack()
	if err != nil {
		t.Fatal(err)
	}
	unzipped, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	files := tar.NewReader(unzipped)
	for h, err := files.Next(); err == nil; h, err = files.Next() {
		names = append(names, strings.TrimPrefix(h.Name, a.Name()))
		if content, _ := io.ReadAll(files); bytes.ContainsRune(content, 0x1b) {
			t.Errorf("%s has an escape character", h.Name)
		}
	}
	if want := []string{"/index.txt", "/nodes/_./_._.._x"}; !slices.Equal(names, want) {
		t.Errorf("files %q, want %q", names, want)
	}
}
