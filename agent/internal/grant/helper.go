package grant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/internal/program"
	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/thin"
)

// One connection carries one request and its reply, as JSON.
type request struct {
	// Do is "directory", "pool", "new-pool", "listen" for a socket that trinas.toml puts outside the
	// runtime directory, "thin-pool" for the status of the device whose name is in Path, or "kernel-settings".
	Do     string `json:"do"`
	Path   string `json:"path"`
	Create bool   `json:"create,omitempty"`
}

type reply struct {
	Error    string      `json:"error,omitempty"`
	ThinPool thin.Status `json:"thin_pool,omitzero"`
}

const (
	// maxRequests are served at once. Each can hang with a disk.
	maxRequests     = 8
	maxMessageBytes = 16 << 10
	messageTimeout  = 5 * time.Second
)

// Helper answers the agent's requests, as root.
type Helper struct {
	// Policy is called for each request, so that it follows trinas.toml.
	Policy func() (Policy, error)
	Log    *slog.Logger
	// SyncDelay postpones the sync after an upgrade. It would stall the starting agent's own syncs, and
	// the kernel writes most of the changes meanwhile.
	SyncDelay time.Duration

	finishing sync.WaitGroup
	// unfinished has the paths whose files are the user's, though not durably yet.
	unfinished sync.Map
}

// Serve returns when the socket is closed.
func (h *Helper) Serve(socket net.Listener) error {
	turns, poolTurns := make(chan struct{}, maxRequests), make(chan struct{}, maxPoolRequests)
	for {
		turns <- struct{}{}
		conn, err := socket.Accept()
		if err != nil {
			return fmt.Errorf("accept a request of the agent: %w", err)
		}
		go func() {
			turn := turns
			defer func() { <-turn }()
			defer conn.Close()
			h.answer(conn.(*net.UnixConn), func() bool {
				select {
				case poolTurns <- struct{}{}:
					<-turns
					turn = poolTurns
					return true
				default:
					return false
				}
			})
		}()
	}
}

// answer serves one connection. A request for a pool first exchanges its turn with takePoolTurn, so that
// pools whose disks hang cannot keep the data directory waiting.
func (h *Helper) answer(conn *net.UnixConn, takePoolTurn func() bool) {
	var r request
	_ = conn.SetReadDeadline(time.Now().Add(messageTimeout))
	pid, err := peerOf(conn)
	if err != nil || json.NewDecoder(io.LimitReader(conn, maxMessageBytes)).Decode(&r) != nil {
		return
	}
	var a reply
	var rights []byte
	var socket *os.File
	switch isQuery := r.Do == "thin-pool"; {
	case (isQuery || r.isForPool()) && !takePoolTurn():
		err = errors.New("too many requests for pools hang: see journalctl -k, and unmount the disk that does not answer (umount --lazy)")
	case isQuery:
		a.ThinPool, err = thin.Query(r.Path)
	default:
		socket, err = h.carryOut(r, func(dir *os.File) error { return makeWritable(pid, dir) })
	}
	if err != nil {
		a.Error = fmt.Sprintf("%.2000s", err)
	} else if socket != nil {
		defer socket.Close()
		rights = unix.UnixRights(int(socket.Fd()))
	}
	message, _ := json.Marshal(a) // it has only plain values
	_ = conn.SetWriteDeadline(time.Now().Add(messageTimeout))
	_, _, _ = conn.WriteMsgUnix(message, rights, nil) // the agent may be gone
}

func peerOf(conn *net.UnixConn) (pid int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	var cred *unix.Ucred
	if controlErr := raw.Control(func(fd uintptr) { cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); controlErr != nil || err != nil {
		return 0, errors.Join(controlErr, err)
	}
	return int(cred.Pid), nil
}

// carryOut has the list of all requests that change something. expose makes a directory writable for
// the caller.
func (h *Helper) carryOut(r request, expose func(*os.File) error) (socket *os.File, err error) {
	p, err := h.Policy()
	switch {
	case err != nil:
		return nil, err
	case r.Do == "directory":
		return nil, h.giveDirectory(p, r, expose)
	case r.isForPool():
		return nil, h.givePool(p, r, expose)
	case r.Do == "kernel-settings":
		return nil, startKernelSettings()
	case r.Do == "listen" && r.Path != "" && (r.Path == p.Config.Control.Socket || r.Path == p.Config.NBD.Socket):
		return listen(p.root+r.Path, p.User)
	}
	return nil, fmt.Errorf("%.20q for %.200q is not among the requests of trinas-data.service", r.Do, r.Path)
}

func startKernelSettings() error {
	start := program.Command{Name: "systemctl", Args: []string{"start", "--no-block", reclaim.Unit}, Limit: time.Minute}
	_, err := start.Output(context.Background())
	return err
}

func (h *Helper) giveDirectory(p Policy, r request, expose func(*os.File) error) error {
	dir, err := p.open(r.Path, r.Create)
	if errors.Is(err, fs.ErrNotExist) && !r.Create {
		return nil // the agent has the advice for that
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return p.eachTree(dir, func(t *transfer, dir *os.File) error { return h.give(t, dir, p.root, expose) })
}

func (h *Helper) give(t *transfer, dir *os.File, root string, expose func(*os.File) error) error {
	if isReadOnly(dir) {
		return errors.New("its file system is read-only: see journalctl -k for errors of the disk")
	}
	if err := h.transfer(t, dir, root); err != nil {
		return err
	}
	return expose(dir)
}

// transfer returns once the agent can use the files. Guests wait for that, but not for the sync.
func (h *Helper) transfer(t *transfer, dir *os.File, root string) error {
	if _, busy := h.unfinished.Load(dir.Name()); busy && t.hasTopLevel(dir) || t.isComplete(dir) {
		return nil
	}
	began := time.Now()
	t.seen = loadSnapshot(root)
	isUpgrade := len(t.seen) > 0
	if err := t.run(dir); err != nil {
		return err
	}
	h.Log.Info("a directory was given to the agent's user", "event", "owner-changed", "path", dir.Name(), "files", t.changed, "took", time.Since(began))
	own, err := openIn(dir, ".", unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	h.unfinished.Store(own.Name(), true)
	h.finishing.Go(func() {
		defer own.Close()
		defer h.unfinished.Delete(own.Name())
		if isUpgrade {
			time.Sleep(h.SyncDelay)
		}
		if err := t.finish(own); err != nil {
			h.Log.Warn("the next start checks the owners of all files again", "event", "owner-not-synced", "path", own.Name(), "cause", err)
		}
	})
	return nil
}

// listen opens a socket for the user. It leaves the name behind, and replaces it the next time.
func listen(path string, user User) (*os.File, error) {
	if parent, err := os.Stat(filepath.Dir(path)); err == nil && ownerOf(parent).UID != 0 {
		return nil, fmt.Errorf("the directory of %s does not belong to root: choose a path in /run or /run/trinas", path)
	}
	l, err := control.ListenAs("socket", path)
	if err != nil {
		return nil, err
	}
	if err := os.Lchown(path, user.UID, user.GID); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	own := l.(interface {
		File() (*os.File, error)
		CloseKeepingName() error
	})
	defer own.CloseKeepingName()
	return own.File()
}
