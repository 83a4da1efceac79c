// Command pmxcfs stands in for Proxmox's cluster file system: a mount by FUSE at /etc/pve of a folder that outlives it, and the
// socket that Proxmox's commands ask (PVE::IPCC, by libqb). Machines may share its directory. It is read-only while its
// file .members shows no quorum.
//
// As the real one it can hang in two ways: stopped (SIGSTOP) it takes no requests; after SIGUSR1 it takes them and answers none, so
// that whoever waits for one cannot even be killed, until it ends itself.
//
// It must never be more patient than the real one: the kernel asks it each time, and answers nothing from its cache.
//
// Tests only.
package main

import (
	"bufio"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"trinas/agent/notify"
)

const (
	mountPoint = "/etc/pve"
	folder     = "/var/lib/pve-cluster"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "pmxcfs:", err)
		os.Exit(1)
	}
}

func run() error {
	socket, err := net.Listen("unix", "@pve2")
	if err != nil {
		return err
	}
	go answer(socket)
	// A former one's, which was killed. An error only means that there is none.
	_ = unix.Unmount(mountPoint, unix.MNT_FORCE|unix.MNT_DETACH)
	if err := os.MkdirAll(mountPoint, 0o755); err != nil {
		return err
	}
	root, err := fs.NewLoopbackRoot(folder + "/") // it may be a link
	if err != nil {
		return err
	}
	var uncached time.Duration
	opt := &fs.Options{EntryTimeout: &uncached, AttrTimeout: &uncached, NegativeTimeout: &uncached,
		DirectMountStrict: true, AllowOther: true, FsName: mountPoint, Name: "pmxcfs"}
	files := &files{RawFileSystem: fs.NewNodeFS(root, opt)}
	server, err := fuse.NewServer(files, mountPoint, &opt.MountOptions)
	if err != nil {
		return fmt.Errorf("mount %s: %w", mountPoint, err)
	}
	hang, stop := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hang, syscall.SIGUSR1)
	signal.Notify(stop, syscall.SIGTERM)
	go func() {
		<-hang
		files.hang.Lock() // for ever
	}()
	go func() {
		<-stop
		_ = unix.Unmount(mountPoint, unix.MNT_FORCE|unix.MNT_DETACH)
		os.Exit(0)
	}()
	go func() {
		if server.WaitMount() == nil {
			notify.New(slog.Default()).Ready()
		}
	}()
	server.Serve()
	return nil
}

// files is a file system whose requests can be made to hang once they were taken: those that any other begins with.
type files struct {
	fuse.RawFileSystem
	hang sync.RWMutex
}

func (f *files) take() {
	f.hang.RLock()
	defer f.hang.RUnlock()
}

func (f *files) Lookup(cancel <-chan struct{}, header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	f.take()
	if name == ".members" {
		name = membersFile()
	}
	return f.RawFileSystem.Lookup(cancel, header, name, out)
}

func (f *files) GetAttr(cancel <-chan struct{}, input *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	f.take()
	return f.RawFileSystem.GetAttr(cancel, input, out)
}

func (f *files) StatFs(cancel <-chan struct{}, input *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	f.take()
	return f.RawFileSystem.StatFs(cancel, input, out)
}

// answer says to root whether there is a quorum. The messages go through a file in /dev/shm that the server makes.
func answer(socket net.Listener) {
	for {
		conn, err := socket.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			if err := converse(conn.(*net.UnixConn)); err != nil {
				fmt.Fprintln(os.Stderr, "pmxcfs: a request:", err)
			}
		}()
	}
}

func converse(conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var peer *unix.Ucred
	if ctlErr := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); ctlErr != nil || err != nil {
		return fmt.Errorf("who asks? %w, %w", ctlErr, err)
	}
	if peer.Uid != 0 {
		return fmt.Errorf("user %d asks, who is not root", peer.Uid)
	}
	path := fmt.Sprintf("/dev/shm/qb-pve2-%d", peer.Pid)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	defer os.Remove(path)
	fmt.Fprintln(conn, path)
	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		return err
	}
	message, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	answer := "no"
	if string(message) == "quorum?\n" && quorate() {
		answer = "yes"
	}
	_, err = fmt.Fprintln(conn, answer)
	return err
}
