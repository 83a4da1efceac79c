// Package report collects the files of trinas report, and packs them into an archive. Agents collect
// some of them, and the command the rest.
//
// It must never include a secret or guest data. Each source therefore selects what is known to be
// harmless, and scrub is only a second defence for free text. It must never access a mounted volume, a
// data disk or /etc/pve from its own process, because a process that waits for them may be unable to
// exit. It reads /proc and /sys, and leaves the rest to child processes that it can abandon.
//
// Floor 6.
package report

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"

	"golang.org/x/sync/singleflight"

	"trinas/agent/control"
	"trinas/replica/text"
)

// Part is a file of the report, or the reason why it is missing.
type Part = control.ReportPart

const (
	// defaultMaxBytes bounds a file whose source has no limit of its own.
	defaultMaxBytes = 256 << 10
	// LargeBytes is the limit for a file that grows with the number of guests.
	LargeBytes = 1 << 20
	// maxReasonBytes bounds Part.Missing.
	maxReasonBytes = 1 << 10
)

// Source produces one file.
type Source struct {
	Name string
	// Read may return a partial text together with an error. It may hang.
	Read     func(ctx context.Context) (string, error)
	MaxBytes int  // 0: defaultMaxBytes
	IsLog    bool // a text that is too long loses its start instead of its end
}

var errTimedOut = errors.New("it was not ready in time; threads.txt shows what waits in the kernel")

// Collector reads sources. It does not start a source again while an earlier read of that name hangs,
// so repeated reports do not use up an agent's threads. The zero value is ready to use.
type Collector struct{ reading singleflight.Group }

// Collect reads all sources at once, and returns a part for each. It returns when ctx ends at the
// latest, and abandons the sources that have not finished.
func (c *Collector) Collect(ctx context.Context, sources []Source) []Part {
	parts := make([]Part, len(sources))
	var waiting sync.WaitGroup
	for i, s := range sources {
		waiting.Go(func() {
			select {
			case result := <-c.reading.DoChan(s.Name, func() (any, error) { return s.part(ctx), nil }):
				parts[i] = result.Val.(Part)
			case <-ctx.Done():
				parts[i] = Missing(s.Name, errTimedOut)
			}
		})
	}
	waiting.Wait()
	return parts
}

func (s Source) part(ctx context.Context) Part {
	content, err := s.Read(ctx)
	if err != nil && ctx.Err() != nil {
		err = errTimedOut
	}
	if limit := cmp.Or(s.MaxBytes, defaultMaxBytes); len(content) > limit {
		var lost string
		content, lost = truncate(content, limit, s.IsLog)
		err = errors.Join(err, fmt.Errorf("its %s is cut off, because it exceeds %s", lost, text.Bytes(uint64(limit))))
	}
	p := Missing(s.Name, err)
	if path.Ext(s.Name) == ".json" {
		p.Text = scrubJSON(content)
	} else {
		p.Text = scrub(content)
	}
	return p
}

// truncate keeps only whole lines, because scrub would not recognize a part of a secret. It also
// returns which end it has removed.
func truncate(content string, limit int, keepEnd bool) (kept, lost string) {
	if keepEnd {
		_, kept, _ = strings.Cut(content[len(content)-limit-1:], "\n")
		return kept, "start"
	}
	return content[:strings.LastIndexByte(content[:limit], '\n')+1], "end"
}

// Missing returns a part that has only the reason why it is missing, if there is one.
func Missing(name string, reason error) Part {
	if reason == nil {
		return Part{Name: name}
	}
	message := scrub(text.Message(reason.Error()))
	return Part{Name: name, Missing: strings.ToValidUTF8(message[:min(len(message), maxReasonBytes)], "")}
}

// JSON returns the content of a file whose name ends in .json.
func JSON(value any) (string, error) {
	b, err := json.MarshalIndent(value, "", " ")
	return string(b) + "\n", err
}
