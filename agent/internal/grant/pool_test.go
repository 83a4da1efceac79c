package grant

import (
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

const poolDir = "pool-hdd-0123abcd-1-89abcdef"

// Goal: the agent gets a pool's own files and nothing else, and its repeated question for a missing pool
// changes nothing.
func TestHelper_Pools(t *testing.T) {
	const given = "srv/hdd srv/hdd/" + poolDir + " srv/hdd/" + poolDir + "/volumes srv/hdd/" + poolDir + "/volumes/7"
	for _, c := range []struct {
		do, path, want string
		refused        bool
	}{
		{"pool", "/srv/hdd", given, false},
		{"new-pool", "/srv/hdd", given, false},
		{"pool", "/srv/trinas-empty", "", false},
		{"pool", "/srv/trinas-missing", "", false},
		{"pool", "/srv/file", "", false},
		{"new-pool", "/srv/trinas-empty", "srv/trinas-empty", false},
		{"new-pool", "/srv/trinas-missing", "srv/trinas-missing", false},
		{"new-pool", "/etc/cron.d", "", true},
		{"new-pool", "/srv/file", "", true},
		{"pool", "/srv/public", "", true},
		{"pool", "/srv/../srv/hdd", "", true},
	} {
		m := newMachine(t, "etc/cron.d/", "srv/trinas-empty/", "srv/hdd/"+poolDir+"/volumes/7", "srv/hdd/notes", "srv/hdd/log/",
			"srv/public/"+poolDir+"/", "srv/file/"+poolDir)
		m.must(os.Chmod(m.root+"/srv/public", 0o777))
		err := m.ask(request{Do: c.do, Path: c.path, Create: true})
		if got := m.given(); got != c.want || (err != nil) != c.refused {
			t.Errorf("%s %s: the agent has %q, want %q: %v", c.do, c.path, got, c.want, err)
		}
	}
}

// Goal: however many requests hang on pools, the data directory is still given. Method: they block in the
// policy, and the data directory is missing, so that it needs no sandbox.
func TestHelper_HangingPools(t *testing.T) {
	m := newMachine(t)
	var calls atomic.Int32
	hanging, release := make(chan struct{}), make(chan struct{})
	h := m.helper()
	h.Policy = func() (Policy, error) {
		if calls.Add(1) <= maxPoolRequests {
			hanging <- struct{}{}
			<-release
		}
		return m.Policy, nil
	}
	socket, err := net.Listen("unix", m.root+"/s")
	m.must(err)
	defer socket.Close()
	go func() { _ = h.Serve(socket) }()
	client := Client(m.root + "/s")
	var requests sync.WaitGroup
	defer requests.Wait()
	defer close(release)
	for range maxPoolRequests {
		requests.Go(func() { _ = client.Pool("/srv/hdd") })
		<-hanging
	}
	if err := client.Pool("/srv/hdd"); err == nil || !strings.Contains(err.Error(), "too many requests") {
		t.Errorf("one more request for a pool: %v", err)
	}
	m.must(client.Directory("/var/lib/trinas", false))
}

// Goal: the helper asks the kernel only about the devices of thin pools.
func TestClient_ThinPool(t *testing.T) {
	m := newMachine(t)
	socket, err := net.Listen("unix", m.root+"/s")
	m.must(err)
	defer socket.Close()
	go func() { _ = m.helper().Serve(socket) }()
	for _, device := range []string{"", "other", "other\x00-tpool", strings.Repeat("x", 128) + "-tpool"} {
		if _, err := Client(m.root + "/s").ThinPool(device); err == nil || !strings.Contains(err.Error(), "not the name") {
			t.Errorf("%q: %v", device, err)
		}
	}
}
