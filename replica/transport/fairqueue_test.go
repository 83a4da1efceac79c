package transport

import (
	"slices"
	"testing"

	"trinas/replica/internal/flow"
)

// Goal: a quiet image's frame waits for one batch and not for a busy image's queue, busy images share the
// bytes equally, each keeps its order, and an empty queue remembers nothing.
func TestFairQueue(t *testing.T) {
	var q fairQueue[string]
	busy, other, quiet := flow.ID{File: 1}, flow.ID{File: 2}, flow.ID{File: 3}
	for _, frame := range []string{"a1", "a2", "a3", "a4", "a5"} {
		q.push(frame, busy, takeBytes)
	}
	got := q.take(nil)
	q.push("b1", other, takeBytes/2)
	q.push("b2", other, takeBytes/2)
	q.push("b3", other, takeBytes/2)
	q.push("quiet", quiet, 4096)
	q.push("small", busy, 4096)
	q.remove("a4")
	for q.len() > 0 {
		got = append(q.take(got), "|")
	}
	want := []string{"a1", "quiet", "small", "b1", "|", "a2", "|", "b2", "b3", "|", "a3", "|", "a5", "|"}
	if !slices.Equal(got, want) || len(q.ends) > 0 {
		t.Errorf("the order is %v, and %d lines remain", got, len(q.ends))
	}
}
