package control

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// start serves f on a socket of its own and returns a client and the socket's path.
func start(t *testing.T, f *fakeNode) (*Client, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "run", "c.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	s := Serve(l, f, slog.New(slog.DiscardHandler))
	c := NewClient(path)
	t.Cleanup(func() {
		c.Close()
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the socket is left behind: %v", err)
		}
	})
	return c, path
}

// Goal: each request of the client reaches the node as it was meant, and its answer comes back.
func TestControl_Requests(t *testing.T) {
	f := &fakeNode{member: true}
	c, path := start(t, f)
	ctx := t.Context()
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("socket: %v, %v", info.Mode(), err)
	}
	st, err := c.Status(ctx)
	if err != nil || st.Agent.PID != 7 || st.Node.Name != "n1" || st.Volumes[0].UsedBytes != 1<<50 {
		t.Errorf("status: %+v, %v", st, err)
	}
	if inv, err := c.Init(ctx, "home", "n1"); err != nil || inv.Token != "tok" {
		t.Errorf("init: %+v, %v", inv, err)
	}
	if err := c.Join(ctx, "n2", "10.0.0.1:7370", "t"); err != nil {
		t.Error(err)
	}
	inv, err := c.Token(ctx)
	if err != nil || inv.Command != "trinas join 10.0.0.1:7370 --token secret" {
		t.Errorf("token: %+v, %v", inv, err)
	}
	if p, err := c.Probe(ctx); err != nil || len(p.Peers) != 1 || p.Peers[0].RoundTrip != time.Millisecond {
		t.Errorf("probe: %+v, %v", p, err)
	}
	if v, err := c.CreateVolume(ctx, "vm", 3); err != nil || v.Name != "vm" {
		t.Errorf("create: %+v, %v", v, err)
	}
	if err := c.DeleteVolume(ctx, "a/../b ?"); err != nil {
		t.Error(err)
	}
	if err := c.SetPrimary(ctx, "vm", "n2"); err != nil {
		t.Error(err)
	}
	if vs, err := c.Volumes(ctx); err != nil || len(vs) != 1 || vs[0].ID != 9 {
		t.Errorf("volumes: %+v, %v", vs, err)
	}
	if err := c.MoveVolume(ctx, "vm", "n1", "n4"); err != nil {
		t.Error(err)
	}
	if err := c.SetReplicas(ctx, "vm", 5); err != nil {
		t.Error(err)
	}
	if err := c.Verify(ctx, "vm", replica.VerifyRequest{Repair: true}); err != nil {
		t.Error(err)
	}
	if err := c.RetryReplica(ctx, "vm"); err != nil {
		t.Error(err)
	}
	if err := c.RebuildReplica(ctx, "vm", "", true); err != nil {
		t.Error(err)
	}
	if err := c.RebuildReplica(ctx, "vm", "n2", false); err != nil {
		t.Error(err)
	}
	if err := c.RemoveNode(ctx, "n1"); err != nil {
		t.Error(err)
	}
	if err := c.RenewKeys(ctx); err != nil {
		t.Error(err)
	}
	if keys, err := c.Keys(ctx); err != nil || len(keys.Nodes) != 1 || !keys.Nodes[0].Renewed {
		t.Errorf("keys: %+v, %v", keys, err)
	}
	if inv, err := c.ReplaceNode(ctx, "n2"); err != nil || inv.Token != "secret" {
		t.Errorf("replace: %+v, %v", inv, err)
	}
	service, err := c.Service(ctx, "vm")
	if err != nil || service.Cluster != "c" || !service.Serving || service.Mount == nil || service.Mount.Source != "127.0.0.1:/vm" {
		t.Errorf("service: %+v, %v", service, err)
	}
	if err := c.Activate(ctx, "vm", "images/100/x.raw", 5*time.Second); err != nil {
		t.Error(err)
	}
	if err := c.Deactivate(ctx, "vm", "images/100/x.raw", 0); err != nil {
		t.Error(err)
	}
	images, err := c.Images(ctx, "vm", "100")
	if err != nil || len(images) != 1 || images[0].SizeBytes != 1<<30 || fmt.Sprint(images[0].Writers, images[0].Barred) != "[n1] [n2]" {
		t.Errorf("images: %+v, %v", images, err)
	}
	disks := []string{"images/100/x.raw", "images/100/y.raw"}
	for _, err := range []error{c.TakeSnapshot(ctx, "vm", "one", disks), c.Rollback(ctx, "vm", "one", disks), c.CloneImage(ctx, "vm", disks[0], "one", "z.raw"),
		c.DeleteSnapshot(ctx, "vm", "one", disks)} {
		if err != nil {
			t.Error(err)
		}
	}
	if list, err := c.Snapshots(ctx, "vm", disks[0], true); err != nil || len(list) != 1 || list[0].Name != "one" {
		t.Errorf("snapshots: %+v, %v", list, err)
	}
	if opened, err := postOpenSnapshot.call(ctx, c, openRequest{Path: "images/100/x.raw"}, "vm", "one"); err != nil || opened.Path != "opened/one" {
		t.Errorf("open: %+v, %v", opened, err)
	}
	if _, err := deleteSnapshots.ask(ctx, c, url.Values{"path": {"images/100/x.raw"}}, "vm"); err != nil {
		t.Error(err)
	}
	if disk, err := c.Disk(ctx, "vm", "images/100/\xff.raw"); err != nil || disk.Socket != "/run/s" || !strings.HasPrefix(disk.Export, "vm/images/100/") {
		t.Errorf("disk: %+v, %v", disk, err)
	}
	if reopened, err := c.Reopen(ctx, "vm", "images/100/\xff.raw"); err != nil || reopened.Closed != 2 {
		t.Errorf("reopen: %+v, %v", reopened, err)
	}
	loads, err := c.Load(ctx, 2*time.Hour)
	if err != nil || len(loads.Nodes) != 1 || loads.Nodes[0].Load.CPUPercent != 12.5 {
		t.Errorf("load: %+v, %v", loads, err)
	}
	if r, err := c.Allow(ctx, "vm", "10.0.0.0/24", true, volume.SquashAll); err != nil || r.String() != "10.0.0.0/24 (read-only, all squashed)" {
		t.Errorf("allow: %v, %v", r, err)
	}
	if err := c.Deny(ctx, "vm", "10.0.0.0/24"); err != nil {
		t.Error(err)
	}
	_, err = c.Allow(ctx, "vm", "10.0.0.1/24", false, volume.SquashRoot)
	mustSay(t, err, "10.0.0.0/24 for the network")
	_, err = c.Allow(ctx, "vm", "10.0.0.1", false, "some")
	mustSay(t, err, "squash", "none")
	mustSay(t, c.Deny(ctx, "vm", "pve9"), "such as 192.0.2.7")
	want := "[init home n1 join n2 10.0.0.1:7370 t create vm 3 delete a/../b ? transfer vm n2 move vm n1 n4 replicas vm 5 verify vm {true false} retry vm rebuild vm true rebuild on n2: {\"volume\":\"vm\",\"discard\":false} remove n1 renew keys replace n2 service vm activate vm images/100/x.raw deactivate vm images/100/x.raw await vm snapshot vm one [images/100/x.raw images/100/y.raw] rollback vm one [images/100/x.raw images/100/y.raw] false clone vm images/100/x.raw one z.raw delete snapshot vm one [images/100/x.raw images/100/y.raw] snapshots vm images/100/x.raw true open vm one images/100/x.raw delete snapshots vm images/100/x.raw disk vm \"images/100/\\xff.raw\" reopen vm \"images/100/\\xff.raw\" load 1h0m0s allow vm 10.0.0.0/24 (read-only, all squashed) deny vm 10.0.0.0/24]"
	if got := fmt.Sprint(f.asked); got != want {
		t.Errorf("asked %s, want %s", got, want)
	}
}

// Goal: errors of the node come out of the client as one line with the next step.
func TestControl_Errors(t *testing.T) {
	f := &fakeNode{}
	c, _ := start(t, f)
	ctx := t.Context()
	if st, err := c.Status(ctx); err != nil || st.Status != nil || st.Agent.Version != "1.2" {
		t.Errorf("status without a cluster: %+v, %v", st, err)
	}
	_, err := c.Volumes(ctx)
	mustSay(t, err, "belongs to no cluster", "trinas init")
	f.member, f.err = true, errors.New("volume \"vm\" exists already: choose another name")
	_, err = c.CreateVolume(ctx, "vm", 0)
	mustSay(t, err, "volume \"vm\" exists already: choose another name")
	f.err = fmt.Errorf("write to the cluster's log: %w", context.DeadlineExceeded)
	mustSay(t, c.DeleteVolume(ctx, "vm"), "cluster's log", "majority")
	f.err = &Error{Text: "member already", Hint: "use another"}
	_, err = c.Init(ctx, "x", "")
	mustSay(t, err, "member already: use another")
	if e := (*Error)(nil); !errors.As(err, &e) || e.Hint != "use another" {
		t.Errorf("no *Error: %v", err)
	}
}

func mustSay(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Error("no error")
		return
	}
	for _, p := range parts {
		if !strings.Contains(err.Error(), p) {
			t.Errorf("%q does not say %q", err, p)
		}
	}
	if strings.Contains(err.Error(), "\n") {
		t.Errorf("%q has more than one line", err)
	}
}

// Goal: what is no request of this API gets an answer in the API's form, and nothing happens.
func TestControl_BadRequests(t *testing.T) {
	f := &fakeNode{member: true}
	_, path := start(t, f)
	h := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", path) }}}
	tests := []struct {
		method, path, body string
		status             int
		say                string
	}{
		{"GET", "/v1/nothing", "", 404, "different versions"},
		{"GET", "/v2/status", "", 404, "different versions"},
		{"PUT", "/v1/volumes", "", 404, "PUT /v1/volumes"},
		{"POST", "/v1/volumes", `{"nome":"x"}`, 400, "nome"},
		{"POST", "/v1/volumes", `{"name":`, 400, "cannot be read"},
		{"POST", "/v1/volumes", `{"name":"x"}{"name":"y"}`, 400, "more than one"},
		{"POST", "/v1/volumes", `{"name":5}`, 400, "cannot be read"},
		{"POST", "/v1/volumes", `{"name":"` + strings.Repeat("x", maxRequestBytes) + `"}`, 400, "too large"},
		{"GET", "/v1/load?history=soon", "", 400, "not a duration"},
		{"GET", "/v1/load?history=-1s", "", 400, "not a duration"},
		{"POST", "/v1/volumes/vm/primary", ``, 400, "cannot be read"},
	}
	for _, tt := range tests {
		req, err := http.NewRequest(tt.method, "http://agent"+tt.path, strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := h.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != tt.status || !bytes.Contains(b, []byte(tt.say)) || !bytes.Contains(b, []byte(`"error"`)) {
			t.Errorf("%s %s: %s %s", tt.method, tt.path, resp.Status, b)
		}
	}
	if len(f.asked) != 0 {
		t.Errorf("the node was asked %v", f.asked)
	}
}

// Goal: requests that wait cannot pile up without bound; those that are in flight still end. The status
// and the storage plugin's poll are answered meanwhile.
func TestControl_Busy(t *testing.T) {
	f := &fakeNode{member: true, block: make(chan struct{})}
	c, path := start(t, f)
	results := make(chan error, maxRequests)
	for range maxRequests {
		go func() {
			own := NewClient(path)
			defer own.Close()
			_, err := own.Token(context.Background())
			for err != nil && strings.Contains(err.Error(), "busy") { // by a request below: its place is free again
				_, err = own.Token(context.Background())
			}
			results <- err
		}()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var err error
	for err == nil { // until all of them are being worked on, another request is answered
		_, err = c.Volumes(ctx)
	}
	mustSay(t, err, "busy", "try again")
	if _, err := c.Status(ctx); err != nil {
		t.Errorf("the status, while all other places are taken: %v", err)
	}
	if _, err := getService.ask(ctx, c, nil, "vm"); err != nil && strings.Contains(err.Error(), "busy") {
		t.Errorf("the plugin's poll: %v", err)
	}
	_, err = getService.ask(ctx, c, url.Values{"wait_sec": {"5"}}, "vm")
	mustSay(t, err, "busy")
	close(f.block)
	for range maxRequests {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if _, err := c.Volumes(t.Context()); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// Goal: requests that come another way than by the socket take none of its places, as many as they are.
func TestHandler_Places(t *testing.T) {
	f := &fakeNode{member: true, block: make(chan struct{})}
	path := filepath.Join(t.TempDir(), "control.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	s := Serve(l, f, slog.New(slog.DiscardHandler))
	defer s.Shutdown(context.Background())
	page := httptest.NewServer(s.Handler(maxRequests))
	defer page.Close()
	ask := func(method, path string) int {
		req, err := http.NewRequestWithContext(t.Context(), method, page.URL+path, http.NoBody)
		if err != nil {
			t.Error(err)
			return 0
		}
		resp, err := page.Client().Do(req)
		if err != nil {
			t.Error(err)
			return 0
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	var asking sync.WaitGroup
	for range maxRequests {
		asking.Go(func() {
			for ask("POST", "/v1/token") == http.StatusServiceUnavailable { // a request below had its place
			}
		})
	}
	for ask("GET", "/v1/volumes") != http.StatusServiceUnavailable {
	}
	c := NewClient(path)
	defer c.Close()
	if _, err := c.Volumes(t.Context()); err != nil {
		t.Errorf("by the socket: %v", err)
	}
	close(f.block)
	asking.Wait()
}

// Goal: a socket left behind by a killed agent is replaced, one in use is not.
func TestListen_Stale(t *testing.T) {
	path := filepath.Join(t.TempDir(), "c.sock")
	old, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(path); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Fatalf("in use: %v", err)
	}
	old.SetUnlinkOnClose(false)
	old.Close()
	l, err := Listen(path)
	if err != nil {
		t.Fatalf("stale: %v", err)
	}
	l.Close()
	l.Close()
}

func TestClient_NoAgent(t *testing.T) {
	dir := t.TempDir()
	c := NewClient(filepath.Join(dir, "none.sock"))
	_, err := c.Status(t.Context())
	mustSay(t, err, "no agent answers at "+dir, "start it")
}
