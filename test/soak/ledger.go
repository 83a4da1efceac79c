package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"trinas/test/soak/inside"
)

// ledger has the highest number that a guest has reported as durable, for each of its counters.
type ledger map[string]uint64

func (l ledger) String() string {
	var parts []string
	for _, counter := range slices.Sorted(maps.Keys(l)) {
		parts = append(parts, fmt.Sprint(l[counter], " ", counter))
	}
	return strings.Join(parts, ", ")
}

// covers returns an error if a disk that has l lacks something that was acknowledged.
func (l ledger) covers(acknowledged ledger) error {
	for counter, want := range acknowledged {
		if l[counter] < want {
			return fmt.Errorf("acknowledged writes are lost: the disk has %d of %d %s", l[counter], want, counter)
		}
	}
	return nil
}

// exceeds reports whether every counter has grown since before.
func (l ledger) exceeds(before ledger) bool {
	for counter, n := range before {
		if l[counter] <= n {
			return false
		}
	}
	return true
}

// transcript follows the console of one boot of a guest. It survives the guest's power failure.
type transcript struct {
	expected ledger // what the disk must have at the boot
	ledger   ledger

	ready, done bool
	err         error // the first failure

	partial []byte // an unfinished line, which may end on the next host
}

func newTranscript(expected ledger) *transcript {
	return &transcript{expected: maps.Clone(expected), ledger: ledger{}}
}

func (t *transcript) add(output []byte) {
	t.partial = append(t.partial, output...)
	for {
		line, rest, complete := bytes.Cut(t.partial, []byte("\n"))
		if !complete {
			return
		}
		t.err = cmp.Or(t.err, t.parse(strings.TrimSpace(string(line))))
		t.partial = rest
	}
}

func (t *transcript) parse(line string) (err error) {
	var counter string
	var n uint64
	switch word, rest, _ := strings.Cut(line, " "); word {
	case inside.Found, inside.Durable:
		if _, err = fmt.Sscan(rest, &counter, &n); err == nil {
			t.ledger[counter] = max(t.ledger[counter], n)
		}
	case inside.Ready:
		t.ready = true
		return t.ledger.covers(t.expected)
	case inside.Done:
		t.done = true
	case inside.Failed:
		return errors.New(rest)
	}
	if err != nil {
		return fmt.Errorf("its console has the line %q: %w", line, err)
	}
	return nil
}
