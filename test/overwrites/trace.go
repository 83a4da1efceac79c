package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// The kinds of events.
const (
	write   = "write"
	zero    = "zero"
	discard = "discard"
	flush   = "flush"
	begin   = "begin"  // a workload begins
	once    = "once"   // the agent has counted length bytes of the workload as written once
	merged  = "merged" // the agent has moved length bytes to merge the workload's snapshot
	end     = "end"
)

// event is one line of a trace:
//
//	MICROSECONDS KIND OFFSET LENGTH STREAM WORKLOAD
//
// A trace starts with writes at time 0 that stand for the initial contents of the disk.
type event struct {
	at             time.Duration
	kind           string
	offset, length int64  // in bytes
	streamBytes    int64  // of the large writes in flight, including this one
	workload       string // "-" except in a begin
}

func formatTrace(trace []event) (text []byte) {
	for _, e := range trace {
		text = fmt.Appendln(text, e.at.Microseconds(), e.kind, e.offset, e.length, e.streamBytes, e.workload)
	}
	return text
}

func parseTrace(text string) (trace []event, err error) {
	for line := range strings.Lines(text) {
		var e event
		if _, err := fmt.Sscan(line, &e.at, &e.kind, &e.offset, &e.length, &e.streamBytes, &e.workload); err != nil {
			return nil, fmt.Errorf("line %d: %w", len(trace)+1, err)
		}
		if e.offset < 0 || e.length < 0 || e.length > diskBytes-e.offset {
			return nil, fmt.Errorf("line %d: the range is outside a disk of %d bytes", len(trace)+1, int64(diskBytes))
		}
		e.at *= time.Microsecond
		trace = append(trace, e)
	}
	return trace, nil
}

// qemuEvents are the trace events of QEMU's NBD client that parseQEMULog needs.
const qemuEvents = "nbd_send_request,nbd_receive_simple_reply,nbd_receive_structured_reply_chunk"

// parseQEMULog returns the requests in QEMU's log, except reads, with their times since start.
func parseQEMULog(text string, start time.Time) (trace []event) {
	request := regexp.MustCompile(`@(\d+)\.(\d{6}):nbd_send_request .*from = (\d+), .len = (\d+), .(?:handle|cookie) = (\d+),.*type = (\d+)`)
	reply := regexp.MustCompile(`:nbd_receive_.*(?:handle|cookie) = (\d+)`)
	kinds := map[int64]string{1: write, 3: flush, 4: discard, 6: zero} // NBD_CMD_*
	inFlight := map[string]int64{}                                     // large writes, by handle
	for line := range strings.Lines(text) {
		if m := reply.FindStringSubmatch(line); m != nil {
			delete(inFlight, m[1])
			continue
		}
		m := request.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		number := func(i int) int64 {
			n, _ := strconv.ParseInt(m[i], 10, 64) // the pattern admits only digits
			return n
		}
		e := event{at: time.Unix(number(1), number(2)*1000).Sub(start), kind: kinds[number(6)], offset: number(3), length: number(4), workload: "-"}
		if e.kind == write && e.length >= largeBytes {
			inFlight[m[5]] = e.length
			for _, length := range inFlight {
				e.streamBytes += length
			}
		}
		if e.kind != "" {
			trace = append(trace, e)
		}
	}
	return trace
}
