package pve

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

// Serve runs the proxy: it performs the operations on the cluster file system that the agent requests at the
// socket. If that file system hangs, the proxy hangs instead of the agent. Serve returns when the socket is
// closed.
//
// Each connection carries one request, in JSON:
//
//	proxy: {}                                            ready for the request
//	agent: {"do":"read","name":"storage.cfg"}
//	proxy: {"data":"..."}  or  {"error":"..."}
//
// The agent sends its request only when the proxy is ready. So a request that has timed out in the queue is
// never performed late.
func (d Dir) Serve(socket net.Listener) error {
	return d.ServeWith(socket, func() Permissions { return Permissions{Maintenance: true} })
}

// Permissions are what root has allowed the agent in trinas.toml.
type Permissions struct {
	Maintenance bool // ha.evacuate
	KillGuests  bool // ha.kill_stuck
}

// ServeWith is Serve with other permissions. It asks for them at each request.
func (d Dir) ServeWith(socket net.Listener, permissions func() Permissions) error {
	turns := make(chan struct{}, maxInFlight)
	for {
		turns <- struct{}{}
		conn, err := socket.Accept()
		if err != nil {
			return fmt.Errorf("proxy for %s: %w", d, err)
		}
		go func() {
			defer func() { <-turns }()
			defer conn.Close()
			d.answer(conn, permissions)
		}()
	}
}

const (
	// maxInFlight limits the concurrent requests, and so the threads that can hang.
	maxInFlight = 8
	// proxyTimeout is how long the agent waits for the proxy to be ready, and then for its reply. A command
	// has commandTimeout for its reply.
	proxyTimeout = 5 * time.Second
	// maxRequestBytes has space for the largest file, in base64.
	maxRequestBytes = 2 * maxFileBytes
	// These limit the files that the agent may store.
	maxOwnFiles, maxOwnFileBytes = 256, 16 << 10
)

type request struct {
	Do   string   `json:"do"`             // "read", "list", "write", "remove", "run", "kill"
	Name string   `json:"name,omitempty"` // of the file or the command
	Data []byte   `json:"data,omitempty"`
	Args []string `json:"args,omitempty"`
	VMID int      `json:"vmid,omitempty"`
}

type reply struct {
	Data    []byte   `json:"data,omitempty"`
	Names   []string `json:"names,omitempty"`
	PID     int      `json:"pid,omitempty"`
	Error   string   `json:"error,omitempty"`
	Missing bool     `json:"missing,omitempty"` // fs.ErrNotExist
}

// answer serves a connection. It ignores the connection's errors, because they cannot be reported to the
// agent.
func (d Dir) answer(conn net.Conn, permissions func() Permissions) {
	_ = conn.SetDeadline(time.Now().Add(proxyTimeout))
	out := json.NewEncoder(conn)
	if out.Encode(reply{}) != nil {
		return
	}
	var r request
	if json.NewDecoder(io.LimitReader(conn, maxRequestBytes)).Decode(&r) != nil {
		return
	}
	a, err := d.carryOut(r, permissions)
	if err != nil {
		a = reply{Error: err.Error(), Missing: errors.Is(err, fs.ErrNotExist)}
	}
	_ = conn.SetDeadline(time.Now().Add(proxyTimeout))
	_ = out.Encode(a)
}

// allowed reports whether the agent needs this operation. All others are refused, because the file system
// also holds Proxmox's secrets.
func (r *request) allowed(permissions func() Permissions) bool {
	matches := func(patterns ...string) bool {
		return fs.ValidPath(r.Name) && slices.ContainsFunc(patterns, func(p string) bool {
			ok, _ := path.Match(p, r.Name)
			return ok
		})
	}
	switch r.Do {
	case "read":
		return matches("storage.cfg", "datacenter.cfg", ".members", "corosync.conf", "ha/*", "nodes/*/qemu-server/*.conf", "nodes/*/lxc/*.conf",
			"firewall/[0-9]*.fw", cpuModelsFile, ours+"/*")
	case "list":
		return matches("nodes", "nodes/*/qemu-server", "nodes/*/lxc", "firewall", ours)
	case "write", "remove":
		node, suffix, _ := strings.Cut(path.Base(r.Name), ".")
		return matches(ours+"/*") && nodeName.MatchString(node) && (suffix == "json" || "."+suffix == evacuatedSuffix) && len(r.Data) <= maxOwnFileBytes
	case "kill":
		return permissions().KillGuests && r.VMID > 0
	case "run":
		return permissions().Maintenance && r.Name == "ha-manager" && len(r.Args) == 4 && r.Args[0] == "crm-command" && r.Args[1] == "node-maintenance" &&
			(r.Args[2] == "enable" || r.Args[2] == "disable") && nodeName.MatchString(r.Args[3])
	}
	return false
}

// checkOwnFiles keeps the agent from filling the cluster file system, which all of Proxmox needs.
func checkOwnFiles(files files, name string) error {
	names, _ := files.list(ours) // the write reports an error
	if len(names) >= maxOwnFiles && !slices.Contains(names, path.Base(name)) {
		return fmt.Errorf("%s has %d files, more than any cluster needs: remove them", ours, len(names))
	}
	return nil
}

func (d Dir) carryOut(r request, permissions func() Permissions) (a reply, err error) {
	if !r.allowed(permissions) {
		return a, fmt.Errorf("%.20q %.200q: trinas does not use this operation in %s, or trinas.toml does not allow it", r.Do, r.Name, d)
	}
	switch files := d.files(); r.Do {
	case "read":
		a.Data, err = files.read(r.Name)
	case "list":
		a.Names, err = files.list(r.Name)
	case "write":
		if err = checkOwnFiles(files, r.Name); err == nil {
			err = files.write(r.Name, r.Data)
		}
	case "kill":
		a.PID, err = files.kill(PIDDir, r.VMID)
	case "remove":
		err = files.remove(r.Name)
	case "run":
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		defer cancel()
		err = files.run(ctx, r.Name, r.Args...)
	}
	return a, err
}

// commandTimeout bounds a command of Proxmox.
const commandTimeout = time.Minute

// proxy is the client of Serve.
type proxy struct {
	socket, at string
	timeout    time.Duration // proxyTimeout
}

func (d proxy) read(name string) ([]byte, error) {
	a, err := d.ask(context.Background(), request{Do: "read", Name: name}, d.timeout)
	return a.Data, err
}

func (d proxy) list(name string) ([]string, error) {
	a, err := d.ask(context.Background(), request{Do: "list", Name: name}, d.timeout)
	return a.Names, err
}

func (d proxy) write(name string, data []byte) error {
	_, err := d.ask(context.Background(), request{Do: "write", Name: name, Data: data}, d.timeout)
	return err
}

func (d proxy) remove(name string) error {
	_, err := d.ask(context.Background(), request{Do: "remove", Name: name}, d.timeout)
	return err
}

func (d proxy) run(ctx context.Context, command string, args ...string) error {
	_, err := d.ask(ctx, request{Do: "run", Name: command, Args: args}, commandTimeout)
	return err
}

func (d proxy) kill(_ string, vmid int) (int, error) {
	a, err := d.ask(context.Background(), request{Do: "kill", VMID: vmid}, d.timeout)
	return a.PID, err
}

// ask waits until the proxy is ready, and sends the request. It then waits for the reply until wait has
// passed or ctx ends.
func (d proxy) ask(ctx context.Context, r request, wait time.Duration) (a reply, err error) {
	conn, err := (&net.Dialer{Timeout: d.timeout}).DialContext(ctx, "unix", d.socket)
	if err != nil {
		return a, fmt.Errorf("proxy for %s: %w: systemctl status trinas-pve.socket", d.at, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	in := json.NewDecoder(conn)
	_ = conn.SetDeadline(time.Now().Add(d.timeout))
	if err = in.Decode(&a); err == nil {
		_ = conn.SetDeadline(time.Now().Add(wait))
		err = json.NewEncoder(conn).Encode(r)
	}
	if err == nil {
		err = in.Decode(&a)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return reply{}, ctx.Err()
	case errors.Is(err, os.ErrDeadlineExceeded):
		return reply{}, fmt.Errorf("%s does not answer: systemctl status pve-cluster", d.at)
	case err != nil:
		return reply{}, fmt.Errorf("proxy for %s: %w: systemctl status trinas-pve", d.at, err)
	case a.Error != "":
		return reply{}, &proxyError{a}
	}
	return a, nil
}

// proxyError is an error that the proxy has reported.
type proxyError struct{ reply }

func (e *proxyError) Error() string { return e.reply.Error }

// Is lets errors.Is recognize fs.ErrNotExist.
func (e *proxyError) Is(target error) bool { return e.Missing && target == fs.ErrNotExist }
