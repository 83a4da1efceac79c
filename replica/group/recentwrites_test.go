package group

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: after changes that the node does not know, no read lease covers any read until they can no longer
// be executed.
func TestChanges_Unknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, read := NewChanges(0), &volume.Op{Kind: volume.Read, File: 5, Count: 4096}
		c.NoteUnknownChanges()
		time.Sleep(lateTime - time.Millisecond)
		early := c.ask()
		if c.coveredByLease(early, 9, read) {
			t.Error("a read is covered while changes may be in flight")
		}
		time.Sleep(2 * time.Millisecond)
		if c.coveredByLease(early, 9, read) || !c.coveredByLease(c.ask(), 9, read) {
			t.Error("only a read lease that was requested afterwards must cover the read")
		}
	})
}
