package web

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"

	"trinas/agent/internal/chromium"
)

// Goal: the page shows a large cluster in trouble, and stays usable. Method: headless Chromium.
func TestPage_LargeCluster(t *testing.T) {
	tab, api, server := openPage(t, largeCluster())

	tab.Expect("#health", "Critical", "Tolerates no failure", "1 problem needs attention", "guests on n2 wait", "Next step: start n3", "1 of 3", "48,139")
	tab.Expect("#volumes", "900 GiB of 1000 GiB used (90%)", "100 GiB free", "32× capacity", "+8.0 GiB/day", "Full in 12 days",
		"Resync of n2 25% of 4.0 GiB, 90 s left", "3.0 GiB, 5 min behind", "Failed input/output error",
		"2 layers and 64 MiB left", "The merge is waiting: the volume is out of space")
	tab.Expect("#volumes", "7.0 GiB", "pool hdd", "Move of n1 to pool ssd 50% of 2.0 GiB", "is waiting: n2 is behind")
	tab.Expect("#nodes", "Pool hdd 25% of 8.0 TiB", "Pool usb is unavailable: it is not mounted")
	tab.Expect("#mirrors", "100 db", "at far", "3 hours", "7 unknown", "removed guest oldshop", "Current", "Overdue", "it is locked while its disks change")
	tab.Expect("#points", "100 db", "20 hours ago", "5 unknown", "Protected", "Unprotected", "its disk scsi1 is not in this volume")
	tab.Expect("#trash", "103 shop", "trinas restore 103 --volume vms --at trash=368", "trinas trash restore bulk trash=7")
	tab.Expect("#nodes", "90% of 1.3 TiB", "Preferred link 198.51.100.2:7370: down", "last reported 15 min ago", "n3 –")
	tab.Expect("#guests", "n3 runs an older version", "1 to 8 of 300", "read 45,149 write 2,990")
	// Three charts have two series and six have three. Each series has a gap.
	expectValue(t, tab, `document.querySelectorAll("polyline").length`, "48")
	expectValue(t, tab, `[...document.querySelectorAll("#volumes .meter div")].map((e) => e.style.width)`, "90%,25%,50%,100%")
	expectValue(t, tab, `getComputedStyle(document.querySelector("#verdict .loud")).backgroundColor`, "rgb(245, 179, 43)")

	checkTables(tab)
	expectValue(t, tab, `document.querySelectorAll("#overview tbody tr").length < 50`, "true")
	checkDevices(t, tab)
	if n, most := api.count("/v1/space"), 1+api.count("/v1/status")/10; n > most {
		t.Errorf("the images were fetched %d times, want at most %d", n, most)
	}

	top := api.set("/v1/top", nil)
	tab.Expect("#guests", "Not updated since", "the agent is busy: try again")
	tab.Expect("#totals", "IOPS –")
	api.set("/v1/top", top)
	tab.Expect("#totals", "48,139")
	api.set("/v1/top", stalledBody{})
	tab.Expect("#guests", "the agent does not answer in time")
	server.http.Close()
	tab.Expect("#outage", "Not updated since", "the agent is unreachable")
	tab.Expect("#verdict", "Unknown", "The last known verdict was CRITICAL.")
}

func expectValue(t *testing.T, tab *chromium.Tab, expression, want string) {
	t.Helper()
	if got := tab.Eval(expression); got != want {
		t.Errorf("%s is %s, want %s", expression, got, want)
	}
}

// checkTables sorts, pages and filters. The stalled guest stays first in every order.
func checkTables(tab *chromium.Tab) {
	tab.Expect("#guests tbody tr:nth-child(1)", "399 stalled", "16 for 42 s")
	tab.Expect("#guests tbody tr:nth-child(2)", "100 guest100")
	tab.Click("#guests th:nth-child(8) button")
	tab.Expect("#guests th[aria-sort=descending]", "Latency")
	tab.Expect("#guests tbody tr:nth-child(1)", "399 stalled")
	tab.Expect("#guests tbody tr:nth-child(2)", "398 guest398")

	tab.Expect("#images", "1,000 images, 2,000 snapshots", "1 to 15 of 1,000")
	tab.Click("#images .pager button:last-child")
	tab.Expect("#images", "16 to 30 of 1,000")
	tab.Type("#image-filter", "GUEST123 disk-1")
	tab.Expect("#images", "1 of 1,000 images", "vm-123-disk-1.raw")
	tab.Click("#images tbody button")
	tab.Expect("#images .snapshots", "before-upgrade", "daily")

	tab.Expect("#events tbody tr", "Event 0 happened.")
	tab.Click("#event-filter")
	tab.Expect("#events tbody tr", "error Event 200 happened.")
}

func checkDevices(t *testing.T, tab *chromium.Tab) {
	t.Helper()
	tab.Emulate(chromium.Phone)
	expectValue(t, tab, `[document.documentElement, ...document.querySelectorAll(".scroll")].some((e) => e.scrollWidth > e.clientWidth)`, "false")
	tab.Emulate(chromium.Dark)
	expectValue(t, tab, `getComputedStyle(document.body).backgroundColor`, "rgb(15, 19, 25)")
}

// Goal: names, reasons and events are shown as text. They create no element or attribute, and
// nothing that hides text or reverses it. Method: every text of the API is put together at random
// from pieces of markup and control characters.
func TestPage_Forged(t *testing.T) {
	rng := rand.New(rand.NewPCG(21, 7))
	pieces := []string{"<forged>", "<img src=x onerror=forged()>", "<script>forged()</script>", `"`, "'", " forged=1 ", ">", "-->", "</td>",
		"</title>", "]]>", "&lt;", "&#60;forged>", "\u202e", "\u0000", "\x1b[2J", "\u009b", "\u200b", "\n", "`${forged}`", "constructor"}
	odd := func() (text string) {
		for range 1 + rng.IntN(5) {
			text += pieces[rng.IntN(len(pieces))]
		}
		return text + "-end"
	}
	var nodes, loads, volumes, problems, io, spaces, events []object
	for n := range 8 {
		node, volume := odd(), odd()
		nodes = append(nodes, object{"name": node, "address": odd(), "connected": true, "health": odd(), "health_reason": odd(),
			"links": []object{{"address": odd(), "state": odd()}}, "pools": []object{{"name": odd(), "unavailable": odd()}}})
		loads = append(loads, object{"node": node, "answers": true})
		volumes = append(volumes, object{"name": volume, "primary": node, "used_bytes": 1, "missing": 1, "merges": object{"waiting": odd()},
			"replicas": []object{{"node": node, "role": odd(), "state": odd(), "reason": odd(), "resync": object{"waiting": odd()},
				"pool": odd(), "pool_move": object{"to": odd(), "failure": odd()}}}})
		problems = append(problems, object{"severity": odd(), "text": odd(), "next": odd()})
		io = append(io, guestIO(100+n, odd(), node, 1, 1, 0))
		spaces = append(spaces, object{"volume": volume, "error": odd(), "guests": []object{{"guest": []string{"100", odd()}[n%2],
			"images": []object{{"path": odd(), "origin": odd(), "origin_snapshot": odd(), "snapshots": 1, "unique_bytes": 1}}}}})
		events = append(events, object{"ids": []string{odd()}, "nodes": []string{node}, "time": time.Now(), "level": odd(), "sentence": odd()})
	}
	tab, _, _ := openPage(t, map[string]any{
		"/v1/status": object{"agent": object{"state": odd()}, "cluster": object{"name": odd()}, "node": nodes[0], "nodes": nodes,
			"volumes": volumes, "margin": object{"reason": odd()}, "health": object{"verdict": odd(), "problems": problems}},
		"/v1/top":   object{"guests": io, "incomplete": []object{{"reason": odd()}}, "history": hourOf(3590, "read_ms")},
		"/v1/space": object{"volumes": spaces},
		"/v1/protection": object{"volumes": []object{{"volume": odd(), "error": odd(),
			"guests": []object{{"guest": odd(), "name": odd(), "point_count": 1, "left_out": []string{odd()}, "removed": true,
				"points":    []object{{"id": odd(), "volumes": odd()}},
				"last_test": object{"result": "failed", "time": time.Now(), "error": odd()}, "unprotected": odd(), "schedule": object{"every_sec": 60, "keep": odd()}}}}}},
		"/v1/trash": []object{{"volume": odd(), "id": odd(), "guest": "100", "name": odd(), "path": odd(), "attached": true, "data_bytes": 1}},
		"/v1/mirrors": object{"offers": []object{{"name": odd(), "guests": []object{{"guest": "100", "state": odd()}}}}, "mirrors": []object{{"name": odd(), "error": odd(),
			"guests": []object{{"guest": "100", "name": odd(), "state": odd(), "copies": 1, "error": odd()}}}}},
		"/v1/load":   object{"nodes": loads},
		"/v1/events": object{"missing": []object{{"node": odd()}}, "events": events},
	})
	for _, part := range []string{"#problems", "#volume-list", "#guest-table", "#image-table", "#point-table", "#trash-table", "#mirror-table", "#node-list", "#node-charts", "#event-table"} {
		tab.Expect(part, "-end")
	}
	tab.Click("#trash a")
	for _, part := range []string{"title", "facts", "disk-table", "point-table", "trash-table", "copy-table"} {
		tab.Expect("#guest-"+part, "-end")
	}
	dom := tab.Eval("document.documentElement.outerHTML")
	if n := strings.Count(dom, "-end"); n < 200 || !strings.Contains(dom, "&lt;forged&gt;") {
		t.Errorf("the page shows only %d texts", n)
	}
	if found := regexp.MustCompile(`[\p{Cf}\x00-\x09\x0b-\x1f\x7f-\x{9f}]`).FindStringIndex(dom); found != nil {
		t.Errorf("the page has an unprintable character: %q", dom[max(0, found[0]-40):found[1]])
	}
	expectValue(t, tab, `document.querySelectorAll("forged, [forged], img, body script").length`, "0")
}
