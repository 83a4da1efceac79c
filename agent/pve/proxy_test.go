package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// open starts a proxy for d, and returns d as seen through it.
func open(t *testing.T, d Dir) Dir {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "door")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := d.Serve(l); !strings.Contains(err.Error(), "closed") {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-ended
	})
	return d.ViaProxy(socket)
}

// Goal: reads, writes and missing files give the same results through the proxy as directly.
func TestProxy(t *testing.T) {
	d := folder(t, "pve1", "pve2")
	behind := open(t, d)
	if err := os.MkdirAll(filepath.Join(string(d), "nodes/pve2/lxc"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"nodes/pve2/lxc/101.conf": "hostname: web\nrootfs: vms:101/vm-101-disk-0.raw\n", "storage.cfg": "trinas: vms\n\tcontent images\n",
		".members": `{"cluster":{"quorate":1},"nodelist":{"pve1":{"online":1}}}`, "ha/resources.cfg": "",
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(string(d), name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(string(d), name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if behind.String() != d.String() || !behind.Present() {
		t.Errorf("%s is present: %v", behind, behind.Present())
	}
	if d.ViaProxy(string(d) + "/none").Present() {
		t.Error("present without a proxy: where Proxmox is not, systemd opens none")
	}
	if err := behind.Invite(Invitation{Cluster: "00ff", Node: "pve2", Token: "x"}); err != nil {
		t.Error(err)
	}
	if err := behind.SetEvacuation("pve1", Evacuated); err != nil {
		t.Error(err)
	}
	seen := func(d Dir) string {
		var all []any
		note := func(value any, err error) {
			if all = append(all, value); err != nil {
				t.Error(err)
			}
		}
		for _, read := range []func(){
			func() { note(d.Nodes()) }, func() { note(d.Invited()) }, func() { note(d.Invitation("pve2")) }, func() { note(d.Evacuations()) },
			func() { note(d.Guests()) }, func() { note(d.Storages()) }, func() { note(d.Quorum()) },
			func() { note(d.Resources()) }, func() { note(d.ManagerStatus()) }, func() { note(d.ShutdownPolicy()) },
		} {
			read()
		}
		return fmt.Sprintf("%+v", all)
	}
	if in, through := seen(d), seen(behind); in != through {
		t.Errorf("in place %s\nthrough the proxy %s", in, through)
	}
	if err := behind.Withdraw("pve2"); err != nil {
		t.Error(err)
	}
	if _, err := behind.Invitation("pve2"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("withdrawn: %v", err)
	}
}

// Goal: the proxy allows only what the agent needs. Proxmox's own secrets are in the same file system, and root runs the commands.
func TestProxy_Refuses(t *testing.T) {
	d := folder(t, "pve1")
	secret := filepath.Join(string(d), "priv", "authkey.key")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	files := open(t, d).files()
	for _, name := range []string{"priv/authkey.key", "priv/trinas/../authkey.key", "../x", "/etc/shadow", "priv/trinas/..", ""} {
		_, readErr := files.read(name)
		_, listErr := files.list(name)
		for _, err := range []error{readErr, listErr, files.write(name, nil), files.remove(name)} {
			if err == nil || !strings.Contains(err.Error(), "does not use this operation") {
				t.Errorf("%q: %v", name, err)
			}
		}
	}
	for _, command := range []string{"true", "ha-manager status", "ha-manager crm-command node-maintenance enable --help", "ha-manager crm-command stop vm:100 0"} {
		words := strings.Fields(command)
		if err := files.run(t.Context(), words[0], words[1:]...); err == nil || !strings.Contains(err.Error(), "does not use this operation") {
			t.Errorf("%q: %v", command, err)
		}
	}
	if b, err := os.ReadFile(secret); err != nil || string(b) != "secret" {
		t.Errorf("%q, %v", b, err)
	}
}

// hasty is behind, for an agent that waits for a moment only.
func hasty(behind Dir) proxy {
	socket, at := behind.split()
	return proxy{socket: socket, at: at, timeout: 20 * time.Millisecond}
}

// Goal: while the cluster file system hangs the agent gets an error in its time. Method: a pipe that nobody writes to hangs whoever
// opens it.
func TestProxy_Hangs(t *testing.T) {
	d := folder(t, "pve1")
	pipe := filepath.Join(string(d), "storage.cfg")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := hasty(open(t, d)).read("storage.cfg"); err == nil || !strings.Contains(err.Error(), "does not answer: systemctl status pve-cluster") {
		t.Error(err)
	}
	w, err := os.OpenFile(pipe, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close() // the end of the file, for the proxy's thread
	if err := os.Remove(pipe); err != nil {
		t.Fatal(err)
	}
}

// Goal: a request that has timed out in the queue is not performed when the proxy is free again.
func TestProxy_Late(t *testing.T) {
	behind := open(t, folder(t, "pve1"))
	impatient := hasty(behind)
	var others []net.Conn
	for range maxInFlight {
		conn, err := net.Dial("unix", impatient.socket)
		if err != nil {
			t.Fatal(err)
		}
		others = append(others, conn)
		if _, err := conn.Read(make([]byte, 8)); err != nil { // its turn
			t.Fatal(err)
		}
	}
	if err := impatient.write(ours+"/late", nil); err == nil {
		t.Error("written while it was others' turn")
	}
	for _, conn := range others {
		conn.Close()
	}
	if err := behind.Invite(Invitation{Node: "pve1"}); err != nil {
		t.Fatal(err)
	}
	if names, err := behind.files().list(ours); err != nil || fmt.Sprint(names) != "[pve1.json]" {
		t.Errorf("it has %v, %v", names, err)
	}
}
