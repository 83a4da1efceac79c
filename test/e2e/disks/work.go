package main

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
)

// What the guest does to its disk follows from a seed. So the host knows every byte that has to be there from how many steps each worker
// was told to be done.

const (
	sectorBytes = 512
	blockBytes  = 4096
	areaBytes   = 4 << 20 // each worker has a part of the disk for itself
	mostBytes   = 64 << 10
	workers     = 4 // one more starts when the disk has grown
	diskBytes   = workers * areaBytes
	grownBytes  = diskBytes + 2*areaBytes
)

type kind int

const (
	write   kind = iota
	empty        // zeros, written as data: QEMU finds them (detect-zeroes)
	zero         // zeros by a request of their own
	discard      // and zeros: QEMU may pass over a discard, as it does while a mirror runs, and on its NFS client
	read         // and compare
	flush
)

// mix is how often each comes.
var mix = []kind{write, write, write, write, write, write, empty, zero, discard, read, read, flush}

// step is one request to the disk, at a place of the worker's area.
type step struct {
	kind       kind
	at, length int
	seed       uint64
}

// steps are those of one worker of a guest that was booted as the run given.
type steps struct {
	random *rand.Rand
	seed   uint64
	number uint64 // of the next one, from 1 on
	next   step
}

func newSteps(run, worker uint64) *steps {
	s := &steps{random: rand.New(rand.NewPCG(run, worker)), seed: run<<56 | worker<<48}
	s.done()
	return s
}

// done goes on to the next step.
func (s *steps) done() {
	s.number++
	s.next = step{kind: mix[s.random.IntN(len(mix))], seed: s.seed | s.number}
	blocks := 1 + s.random.IntN(mostBytes/blockBytes)
	if s.random.IntN(2) == 0 {
		blocks = 1
	}
	s.next.length = blocks * blockBytes
	s.next.at = s.random.IntN(areaBytes/blockBytes-blocks+1) * blockBytes
}

// execute does to the bytes of an area what the step does to the disk.
func (s step) carryOut(area []byte) {
	b := area[s.at:][:s.length]
	switch s.kind {
	case write:
		x := s.seed
		for i := 0; i < len(b); i += 8 {
			x = x*6364136223846793005 + 1442695040888963407
			binary.LittleEndian.PutUint64(b[i:], x)
		}
	case empty, zero, discard:
		clear(b)
	}
}

// firstWrongSector returns the offset of the first sector that is neither as in want nor as in more, or -1.
func firstWrongSector(got, want, more []byte) int {
	for at := 0; at < len(want); at += sectorBytes {
		sector := got[at:][:sectorBytes]
		if !bytes.Equal(sector, want[at:][:sectorBytes]) && !bytes.Equal(sector, more[at:][:sectorBytes]) {
			return at
		}
	}
	return -1
}

// passesThrough reports whether got is what area becomes during one of the next steps, up to the one with the number last.
func (s *steps) passesThrough(got, area []byte, last uint64) bool {
	before, after := bytes.Clone(area), bytes.Clone(area)
	for ; s.number <= last; s.done() {
		if s.next.carryOut(after); firstWrongSector(got, before, after) < 0 {
			return true
		}
		s.next.carryOut(before)
	}
	return false
}
