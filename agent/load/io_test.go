package load

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"trinas/replica/text"
)

// Goal: rates and waiting requests add up, and latencies are weighted by their rates.
func TestSum(t *testing.T) {
	got := Sum([]Image{
		{Reads: Latency{PerSec: 30, MeanMs: 1}, ReadBytesPerSec: 5, WaitingRequests: 2, OldestWaitSec: 9},
		{Reads: Latency{PerSec: 10, P50Ms: 5}, Writes: Latency{PerSec: 40, MeanMs: 4}, WriteBytesPerSec: 7},
		{WaitingRequests: 1, OldestWaitSec: 3},
	})
	want := IO{ReadsPerSec: 40, WritesPerSec: 40, ReadBytesPerSec: 5, WriteBytesPerSec: 7, ReadMs: 2, WriteMs: 4, WaitingRequests: 3, OldestWaitSec: 9}
	if got != want || got.LatencyMs() != 3 {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Goal: a report with any number of images stays below the 1 MiB that nodes forward. It keeps every
// waiting image, although those have no throughput, and its sum is complete.
func TestLimit(t *testing.T) {
	var images []Image
	for n := range 5000 {
		image := Image{Volume: "vms", Path: text.Name(fmt.Sprintf("images/%d/%s.raw", 100+n, strings.Repeat("x", 100)))}
		if n%5 == 0 {
			image.WaitingRequests, image.OldestWaitSec = 1, 2
		} else {
			image.Writes.PerSec, image.WriteBytesPerSec = 1, 4096
		}
		images = append(images, image)
	}
	var r Report
	for n := range maxGuests {
		r.Guests = append(r.Guests, Guest{VMID: 100 + n, Name: strings.Repeat("n", 63)})
	}
	r.AddImages(Limit(images))
	encoded, err := json.Marshal(r)
	if err != nil || len(encoded) > 1<<20 {
		t.Errorf("the report has %d bytes: %v", len(encoded), err)
	}
	if listed := Sum(r.Images()); listed.WaitingRequests != 1000 || r.IO.WritesPerSec != 4000 {
		t.Errorf("listed: %+v, total: %+v", listed, r.IO)
	}
}

// Goal: the history has no latency for a moment without requests, instead of a latency of 0.
func TestIOHistory(t *testing.T) {
	h := NewIOHistory(time.Second)
	h.Add(time.Unix(10, 0), IO{ReadsPerSec: 5, ReadMs: 2})
	h.Add(time.Unix(11, 0), IO{WaitingRequests: 3})
	got, err := json.Marshal(h.Since(time.Unix(0, 0)))
	for _, want := range []string{`"time":[10,11]`, `"read_ms":[2,null]`, `"reads_per_sec":[5,0]`, `"waiting_requests":[0,3]`} {
		if err != nil || !strings.Contains(string(got), want) {
			t.Errorf("no %s in %s: %v", want, got, err)
		}
	}
}
