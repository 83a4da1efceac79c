package web

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"sync"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/chromium"
	"trinas/replica"
	"trinas/test/need"
)

type object = map[string]any

// fakeAPI answers with fixed values of the control API's types, by path, and counts the requests. It covers states that real
// agents reach only after days. agent/internal/cli tests the page with real agents.
type fakeAPI struct {
	t *testing.T

	mu       sync.Mutex
	answers  map[string]any // a path without an answer fails
	requests map[string]int
}

func (f *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	f.requests[r.URL.Path]++
	answer := f.answers[r.URL.Path]
	f.mu.Unlock()
	switch answer.(type) { // writes may fail, because the browser may be gone
	case nil:
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = json.NewEncoder(w).Encode(object{"error": "the agent is busy", "hint": "try again"})
	case stalledBody:
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	default:
		_ = json.NewEncoder(w).Encode(f.typed(r.URL.Path, answer))
	}
}

// stalledBody is an answer of which only the header arrives.
type stalledBody struct{}

// typed converts an answer to the type that an agent sends for path. The test fails if the answer has a
// field that the type lacks, or a value of another kind.
func (f *fakeAPI) typed(path string, answer any) any {
	reply := map[string]any{
		"/v1/status": new(control.Status), "/v1/load": new(control.Load), "/v1/events": new(control.Events),
		"/v1/top": new(control.Top), "/v1/space": new(control.Space), "/v1/protection": new(control.Protection),
		"/v1/trash": new([]control.TrashedDisk), "/v1/mirrors": new(control.Mirrors),
		"/v1/volumes/vms/snapshots": new([]replica.Snapshot),
	}[path]
	raw, err := json.Marshal(answer)
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(raw))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(reply)
	}
	if err != nil {
		f.t.Errorf("no agent gives this answer for %s: %v", path, err)
	}
	return reply
}

// set replaces an answer, and returns the previous one.
func (f *fakeAPI) set(path string, answer any) (previous any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	previous, f.answers[path] = f.answers[path], answer
	return previous
}

func (f *fakeAPI) count(path string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.requests[path]
}

// openPage logs a browser in to a page that shows answers.
func openPage(t *testing.T, answers map[string]any) (*chromium.Tab, *fakeAPI, *Server) {
	t.Helper()
	need.LongRun(t) // starts a browser
	api := &fakeAPI{t: t, answers: answers, requests: map[string]int{}}
	s, address, _ := serveAPI(t, api)
	tab := chromium.Start(t)
	tab.Open(address + "/login#" + s.Token())
	return tab, api, s
}

// hourOf returns an hour of history for columns. The samples between 25 and 30 minutes ago are
// unknown, and those of the last silentSec are missing.
func hourOf(silentSec int, columns ...string) object {
	var times []int64
	values := map[string][]any{}
	for ago := 3600; ago > silentSec; ago -= 3 {
		times = append(times, time.Now().Unix()-int64(ago))
		for i, column := range columns {
			var value any = 50 + 30*math.Sin(float64(ago)/300+float64(i))
			if ago > 1500 && ago < 1800 {
				value = nil
			}
			values[column] = append(values[column], value)
		}
	}
	return object{"time": times, "values": values}
}

func guestIO(vmid int, name, node string, reads, writes float64, waiting int) object {
	return object{"vmid": vmid, "name": name, "node": node, "reads_per_sec": reads, "writes_per_sec": writes,
		"read_bytes_per_sec": reads * 4096, "write_bytes_per_sec": writes * 4096, "read_ms": 1, "write_ms": float64(vmid) / 10,
		"waiting_requests": waiting, "oldest_wait_sec": 42 * min(waiting, 1)}
}

// largeCluster has 300 guests and 1,000 images, a stalled guest, a resync, a merge and a forecast.
func largeCluster() map[string]any {
	var nodes, loads, io, guests, events []object
	for i, name := range []string{"n1", "n2", "n3"} {
		nodes = append(nodes, object{"name": name, "address": "192.0.2.1:7370", "connected": true, "health": "Healthy"})
		loads = append(loads, object{"node": name, "answers": i < 2, "age_sec": 900 * (i / 2),
			"load": object{"capacity": object{"used_bytes": 9 << 37, "total_bytes": 10 << 37}},
			"history": hourOf(900*(i/2), "cpu_percent", "io_delay_percent", "load_average", "memory_percent",
				"peer_out_bytes_per_sec", "log_write_p99_ms")})
	}
	nodes[1]["links"] = []object{{"address": "198.51.100.2:7370", "state": "down"},
		{"address": "203.0.113.2:7370", "state": "good", "in_use": true, "fallback": true}}
	nodes[0]["pools"] = []object{{"name": "default"}, {"name": "hdd", "total_bytes": 8 << 40, "free_bytes": 6 << 40}, {"name": "usb", "unavailable": "it is not mounted"}}
	for n := range 300 {
		vmid := 100 + n
		io = append(io, guestIO(vmid, fmt.Sprint("guest", vmid), "n1", float64(300-n), 10, 0))
		var images []object
		for disk := 0; n+300*disk < 1000; disk++ {
			images = append(images, object{"path": fmt.Sprintf("images/%d/vm-%[1]d-disk-%d.raw", vmid, disk),
				"size_bytes": 32 << 30, "unique_bytes": (1 + n) << 20, "shared_bytes": 0, "snapshots": 2})
		}
		guests = append(guests, object{"guest": fmt.Sprint(vmid), "images": images})
		events = append(events, object{"ids": []string{fmt.Sprint("n1-", n)}, "nodes": []string{"n1"}, "level": "info",
			"time": time.Now().Add(-time.Duration(n) * time.Minute), "sentence": fmt.Sprintf("Event %d happened.", n)})
	}
	io[299] = guestIO(399, "stalled", "n2", 0, 0, 16)
	events[200]["level"] = "error"
	volume := object{"name": "vms", "primary": "n1", "used_bytes": 900 << 30, "free_bytes": 100 << 30, "margin": object{"may_fail": 0},
		"merges": object{"layers": 2, "bytes": 64 << 20, "waiting": "the volume is out of space"},
		"replicas": []object{{"node": "n1", "role": "primary", "state": "UpToDate", "pool": "hdd",
			"pool_move": object{"to": "ssd", "done_bytes": 1 << 30, "total_bytes": 2 << 30, "waits": "n2 is behind"}},
			{"node": "n2", "role": "secondary", "state": "SyncTarget",
				"resync": object{"done_bytes": 1 << 30, "total_bytes": 4 << 30, "seconds_left": 90}},
			{"node": "n3", "role": "diskless", "state": "Failed", "reason": "input/output error", "lag_bytes": 3 << 30, "lag_sec": 300}}}
	return map[string]any{
		"/v1/status": object{"agent": object{"state": "running"}, "cluster": object{"name": "office"}, "node": nodes[0], "nodes": nodes,
			"volumes": []object{volume}, "margin": object{"may_fail": 0, "reason": "n3 has failed"},
			"health": object{"verdict": "CRITICAL", "problems": []object{{"severity": "CRITICAL", "text": "guests on n2 wait", "next": "start n3"}}}},
		"/v1/top": object{"interval_sec": 3, "total": object{"reads_per_sec": 45149, "writes_per_sec": 2990, "waiting_requests": 16}, "guests": io,
			"incomplete": []object{{"node": "n3", "reason": "n3 runs an older version"}},
			"history":    hourOf(0, "reads_per_sec", "writes_per_sec", "read_bytes_per_sec", "write_bytes_per_sec", "read_ms", "write_ms")},
		"/v1/space": object{"volumes": []object{{"volume": "vms", "served": true, "provisioned_bytes": 32000 << 30, "trash_bytes": 7 << 30, "guests": guests,
			"growth": object{"bytes_per_day": 8 << 30, "days_until_full": 12.5}}}},
		"/v1/protection": object{"volumes": []object{{"volume": "vms", "guests": []object{
			{"guest": "100", "name": "db", "point_count": 31, "last_test": object{"result": "passed", "time": time.Now().Add(-50 * time.Hour)}, "newest_point": time.Now().Add(-20 * time.Hour),
				"schedule": object{"every_sec": 3600, "keep": "hourly=24,daily=7"}, "volumes": []string{"vms", "bulk"}},
			{"guest": "101", "point_count": 0, "unprotected": "its disk scsi1 is not in this volume", "schedule": object{"every_sec": 3600, "keep": "last=1"}},
			{"guest": "102", "point_count": 5, "newest_point": time.Now().Add(time.Hour)},
		}}}},
		"/v1/trash": []object{
			{"volume": "vms", "id": "trash=368", "guest": "103", "name": "shop", "path": "images/103/vm-103-disk-0.raw", "attached": true,
				"removed": time.Now(), "expires": time.Now(), "data_bytes": 1 << 30},
			{"volume": "bulk", "id": "trash=7", "guest": "100", "path": "images/100/vm-100-disk-1.raw", "removed": time.Now(), "expires": time.Now(), "data_bytes": 0},
		},
		"/v1/mirrors": object{"mirrors": []object{}, "offers": []object{{"name": "far", "guests": []object{
			{"guest": "100", "name": "db", "state": "current", "copies": 21, "as_of": time.Now().Add(-3 * time.Hour)},
			{"guest": "101", "state": "overdue", "copies": 0, "error": "it is locked while its disks change"},
			{"guest": "102", "state": "overdue", "copies": 7, "reused": true, "former_name": "oldshop"},
		}}}},
		"/v1/volumes/vms/snapshots": []object{{"name": "daily", "created": time.Now()}, {"name": "before-upgrade", "created": time.Now()}},
		"/v1/load":                  object{"nodes": loads},
		"/v1/events":                object{"missing": []object{}, "events": events},
	}
}
