package connlimit

import (
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"trinas/test/need"
)

// Goal: when all places are taken the oldest connection of whoever has the most goes, and nobody waits.
func TestCrowd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	owners := map[net.Conn]string{}
	c := &limitListener{Listener: l, most: 5, who: func(conn net.Conn) string { return owners[conn] }}
	defer c.Close()
	var clients []net.Conn
	come := func(who string) *place {
		t.Helper()
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		clients = append(clients, client)
		accepted, err := c.Accept()
		if err != nil {
			t.Fatal(err)
		}
		p := accepted.(*place)
		owners[p.Conn] = who
		return p
	}
	gone := func(p *place) bool { return errors.Is(p.SetDeadline(time.Time{}), net.ErrClosed) }
	root := come("root")
	crowding := []*place{come("user"), come("user"), come("user"), come("user")}
	second := come("root")
	for range 20 {
		crowding = append(crowding, come("user"))
	}
	if gone(root) || gone(second) {
		t.Error("a connection of somebody with few had to go")
	}
	for i, p := range crowding {
		if gone(p) != (i < len(crowding)-3) {
			t.Errorf("connection %d of the crowd: gone is %t", i, gone(p))
		}
	}
	root.Close()
	if come("root"); gone(crowding[len(crowding)-3]) {
		t.Error("one had to go although a place was free")
	}
}

// holdEnv has the address that this test's program opens connections to, as another user.
const holdEnv = "TRINAS_TEST_HOLD"

// Goal: somebody who holds more idle connections than there are places, and opens new ones as they are closed, keeps another user of this machine
// neither out nor waiting. Method: he is another user, and has a process of his own.
func TestCrowd_Users(t *testing.T) {
	if address := os.Getenv(holdEnv); address != "" {
		hold(address)
		return
	}
	need.Root(t, "to be another user")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler()} // with no time-outs, which would make space after a while
	served := make(chan error, 1)
	go func() { served <- server.Serve(Limit(l, testPlaces)) }()
	defer func() {
		server.Close()
		<-served
	}()
	// The test's program lies in root's directory: it is given as an open file.
	program, err := os.Open(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	cmd := exec.Command("/proc/self/fd/3", "-test.run=^TestCrowd_Users$")
	cmd.ExtraFiles = []*os.File{program}
	cmd.Dir = "/"
	cmd.Env = []string{holdEnv + "=" + l.Addr().String()}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatalf("he holds none: %v", err)
	}
	for range 20 {
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
		resp, err := client.Get("http://" + l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
}

const testPlaces = 8

// hold keeps idle connections until it is killed.
func hold(address string) {
	const count = 4 * testPlaces
	ready := make(chan struct{}, count)
	for range count {
		go func() {
			for said := false; ; said = true {
				conn, err := net.Dial("tcp", address)
				if err != nil {
					continue
				}
				if !said {
					ready <- struct{}{}
				}
				_, _ = conn.Read(make([]byte, 1)) // until it is closed
				conn.Close()
				time.Sleep(10 * time.Millisecond)
			}
		}()
	}
	for range count {
		<-ready
	}
	_, _ = os.Stdout.WriteString(strconv.Itoa(count))
	select {}
}
