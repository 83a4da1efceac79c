package main

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// streamed is a write at a time when enough large writes are in flight.
func streamed(offset, length int64) event {
	return event{kind: write, offset: offset, length: length, streamBytes: 4 * mib, workload: "-"}
}

func after(d time.Duration, e event) event {
	e.at = d
	return e
}

// workloadOf returns the trace of one workload on a disk whose first 8 MiB hold data.
func workloadOf(events ...event) []event {
	return slices.Concat([]event{{kind: write, length: 8 * mib, workload: "-"}, {kind: begin, workload: "test"}},
		events, []event{{kind: end, workload: "-"}})
}

// Goal: each rule decides the bytes that are written once. Method: one short trace for each.
func TestAnalyse_Rules(t *testing.T) {
	const hole = 100 * mib
	trimmed, points := scenario{discards: true}, scenario{discards: true, points: true}
	trim := event{kind: discard, length: mib}
	for _, tt := range []struct {
		name     string
		scenario scenario
		events   []event
		want     [4]int64 // KiB: overwritten; written once today, with twin files, with reflinks
	}{
		{"into a hole", trimmed, []event{streamed(hole, mib)}, [4]int64{0, 1024, 1024, 1024}},
		{"overwrite", trimmed, []event{streamed(0, mib)}, [4]int64{1024, 0, 1024, 1024}},
		{"partly an overwrite", trimmed, []event{streamed(8*mib-4*kib, mib)}, [4]int64{4, 0, 1024, 1024}},
		{"too small", trimmed, []event{streamed(0, 252*kib)}, [4]int64{252, 0, 0, 0}},
		{"unaligned", trimmed, []event{streamed(512, mib)}, [4]int64{1024, 0, 0, 0}},
		{"alone", trimmed, []event{{kind: write, length: 256 * kib, streamBytes: 256 * kib}}, [4]int64{256, 0, 0, 0}},
		{"full disk", scenario{full: true}, []event{streamed(hole, mib)}, [4]int64{1024, 0, 1024, 1024}},
		{"just discarded", trimmed, []event{trim, streamed(0, mib)}, [4]int64{0, 0, 0, 0}},
		{"discarded before a checkpoint", trimmed, []event{trim, after(checkpointInterval, streamed(0, mib))}, [4]int64{0, 1024, 1024, 1024}},
		{"discard ignored", scenario{}, []event{trim, streamed(0, mib)}, [4]int64{1024, 0, 1024, 1024}},
		{"zeros punch without discard", scenario{}, []event{{kind: zero, length: mib}, streamed(0, mib)}, [4]int64{0, 0, 0, 0}},
		{"new layer, from 4 MiB on", points, []event{streamed(0, 4*mib), streamed(4*mib, mib)}, [4]int64{0, 1024, 1024, 1024}},
		{"split after a small write", trimmed, []event{streamed(hole, 4*kib), streamed(hole, mib)}, [4]int64{4, 768, 1024, 1024}},
		// The second write meets both sides, and goes through the log. That lets the third qualify.
		{"fragmented sides", trimmed, []event{streamed(0, 256*kib), streamed(128*kib, 256*kib), streamed(128*kib, 256*kib)}, [4]int64{768, 0, 512, 768}},
	} {
		got := analyse(workloadOf(tt.events...), tt.scenario)[0]
		if got := [4]int64{got.overwritten / kib, got.today.once / kib, got.twin.once / kib, got.reflink.once / kib}; got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}

// Goal: a merge moves each block once, and reflinks only long runs within one MiB.
func TestAnalyse_Merge(t *testing.T) {
	got := analyse(workloadOf(streamed(0, 512*kib), streamed(0, 512*kib), streamed(2*mib-128*kib, 256*kib)), scenario{points: true})[0]
	if got.layer != 768*kib || got.layerCloned != 512*kib {
		t.Errorf("the merge moves %d bytes, and clones %d", got.layer, got.layerCloned)
	}
}

// Goal: a write counts as in flight until its reply, and reads are left out.
func TestParseQEMULog(t *testing.T) {
	const log = `7@10.000001:nbd_send_request Sending request to server: { .from = 0, .len = 262144, .handle = 1, .flags = 0x0, .type = 1 (write) }
7@10.000002:nbd_send_request Sending request to server: { .from = 262144, .len = 262144, .handle = 2, .flags = 0x0, .type = 1 (write) }
7@10.000003:nbd_receive_simple_reply Got simple reply: { .error = 0 (success), handle = 1 }
7@10.000004:nbd_receive_structured_reply_chunk Got structured reply chunk: { flags = 0x1, type = 0 (none), handle = 2, length = 0 }
7@10.000005:nbd_send_request Sending request to server: { .from = 0, .len = 4096, .handle = 1, .flags = 0x0, .type = 0 (read) }
7@10.000006:nbd_send_request Sending request to server: { .from = 0, .len = 262144, .handle = 3, .flags = 0x0, .type = 1 (write) }
7@11.000000:nbd_send_request Sending request to server: { .from = 4096, .len = 8192, .handle = 2, .flags = 0x0, .type = 4 (trim) }
`
	const want = "1 write 0 262144 262144 -\n2 write 262144 262144 524288 -\n6 write 0 262144 262144 -\n1000000 discard 4096 8192 0 -\n"
	trace := parseQEMULog(log, time.Unix(10, 0))
	if got := string(formatTrace(trace)); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if parsed, err := parseTrace(want); err != nil || !slices.Equal(parsed, trace) {
		t.Errorf("read back as %v, %v", parsed, err)
	}
}

func TestParseTrace_Refused(t *testing.T) {
	for _, text := range []string{"1 write 0\n", "1 write -1 4096 0 -\n", "1 write 4294967296 4096 0 -\n"} {
		if _, err := parseTrace(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// Goal: the report has the shares and the bytes per byte of a workload that is half overwrites.
func TestReport(t *testing.T) {
	var out strings.Builder
	if err := report(&out, workloadOf(streamed(7*mib, mib), streamed(8*mib, mib), event{kind: once, length: mib})); err != nil {
		t.Fatal(err)
	}
	const want = "trimmed test 2 50% 50% 50% 100% 100% 100% 100% 100% 1.50 1.00 1.00 - - -"
	if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
		t.Errorf("no row %q in\n%s", want, out.String())
	}
}
