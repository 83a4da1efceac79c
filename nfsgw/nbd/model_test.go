package nbd

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"trinas/test/seeds"
)

// regionBytes is the size of a region of the disk. Only one request at a time uses a region, so its
// expected result is known.
const regionBytes = 64 << 10

// Goal: random requests, many in flight and answered in any order, read and write the same data as
// a byte slice would. FIRST=x selects another seed.
func TestModel(t *testing.T) {
	seed := seeds.First(t)
	requests := 6000
	if testing.Short() {
		requests = 1500
	}
	for _, structured := range []bool{true, false} {
		t.Run(fmt.Sprintf("structured=%v", structured), func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("again: FIRST=%d go test ./nfsgw/nbd -run TestModel", seed)
				}
			}()
			runModel(t, rand.New(rand.NewPCG(seed, 1)), structured, requests)
		})
	}
}

// sent is a request in flight, with its expected result.
type sent struct {
	command
	region int
	want   []byte
}

func runModel(t *testing.T, rnd *rand.Rand, structured bool, requests int) {
	const regions = 24
	d := newDisk("disk", regions*regionBytes)
	c := serve(t, d, Options{MaxRequests: 12, MaxBytes: 512 << 10}).dial(t)
	c.open("disk", structured)
	model := make([]byte, regions*regionBytes)

	var mu sync.Mutex
	inFlight := map[uint64]*sent{}
	free := make(chan int, regions)
	for i := range regions {
		free <- i
	}
	done := make(chan error, 1)
	go func() { // reads and checks the replies
		got := map[uint64]*outcome{}
		for range requests {
			for complete := false; !complete; {
				cookie, last, err := readReply(c.nc, func(cookie uint64) command {
					mu.Lock()
					defer mu.Unlock()
					return inFlight[cookie].command
				}, got)
				if err != nil {
					done <- err
					return
				}
				if complete = last; !last {
					continue
				}
				mu.Lock()
				s := inFlight[cookie]
				delete(inFlight, cookie)
				mu.Unlock()
				if err := s.verify(got[cookie]); err != nil {
					done <- err
					return
				}
				delete(got, cookie)
				free <- s.region
			}
		}
		done <- nil
	}()
	for cookie := range uint64(requests) {
		var region int
		select {
		case region = <-free:
		case err := <-done:
			t.Fatal(err)
		}
		s, data := nextRequest(rnd, model, region, structured)
		s.cookie = cookie
		mu.Lock()
		inFlight[cookie] = s
		mu.Unlock()
		head := request28(s.kind, s.flags, cookie, s.offset, int(s.length))
		if rnd.IntN(2) == 0 { // as QEMU does on a Unix socket
			c.send(head)
			head = nil
		}
		if len(head)+len(data) > 0 {
			c.send(head, data)
		}
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if !d.holds(model) {
		t.Error("the disk holds other bytes than the model")
	}
}

// nextRequest returns a random request within a region, and applies it to the model.
func nextRequest(rnd *rand.Rand, model []byte, region int, structured bool) (s *sent, data []byte) {
	from := rnd.IntN(regionBytes)
	n := 1 + rnd.IntN(regionBytes-from)
	if rnd.IntN(2) == 0 { // whole blocks
		from = from / diskBlock * diskBlock
		n = min((n+diskBlock-1)/diskBlock*diskBlock, regionBytes-from)
	}
	at := region*regionBytes + from
	s = &sent{region: region, offset: uint64(at), length: uint32(n)}
	part := model[at : at+n]
	switch rnd.IntN(7) {
	case 0, 1:
		s.kind, data = cmdWrite, make([]byte, n)
		for i := range data {
			data[i] = byte(rnd.Uint32())
		}
		copy(part, data)
	case 2:
		s.kind, s.flags = cmdWriteZeroes, uint16(rnd.IntN(2))*cmdFlagNoHole
		clear(part)
	case 3:
		s.kind = cmdTrim
		clear(part)
	case 4:
		if structured {
			s.kind, s.flags = cmdBlockStatus, uint16(rnd.IntN(2))*cmdFlagReqOne
			s.want = bytes.Clone(part)
			break
		}
		fallthrough
	default:
		s.kind, s.want = cmdRead, bytes.Clone(part)
		if structured {
			s.flags = uint16(rnd.IntN(2)) * cmdFlagDF
		}
	}
	return s, data
}

// verify compares an outcome with what the model held.
func (s *sent) verify(o *outcome) error {
	switch {
	case o.errno != 0:
		return fmt.Errorf("%+v: error %d", s.command, o.errno)
	case s.kind == cmdRead && !bytes.Equal(o.data, s.want):
		return fmt.Errorf("%+v: other bytes than the model's", s.command)
	case s.kind == cmdRead && s.flags&cmdFlagDF != 0 && o.chunks != 1:
		return fmt.Errorf("%+v: %d chunks", s.command, o.chunks)
	case s.kind == cmdBlockStatus:
		return s.verifyStatus(o.status)
	}
	return nil
}

// verifyStatus checks that the extents cover the range, and that those reported as zeros hold
// zeros.
func (s *sent) verifyStatus(status []uint32) error {
	rest := s.want
	for i := 0; i < len(status); i += 2 {
		n, state := int(status[i]), State(status[i+1])
		if n == 0 || n > len(rest) {
			return fmt.Errorf("%+v: extents %v", s.command, status)
		}
		if state&Zero != 0 && !bytes.Equal(rest[:n], make([]byte, n)) {
			return fmt.Errorf("%+v: extent %d is said to be zeros", s.command, i/2)
		}
		rest = rest[n:]
	}
	if one := s.flags&cmdFlagReqOne != 0; one && len(status) != 2 || !one && len(rest) > 0 {
		return fmt.Errorf("%+v: extents %v", s.command, status)
	}
	return nil
}
