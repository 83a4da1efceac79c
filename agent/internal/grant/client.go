package grant

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/internal/thin"
)

// Client is the path of the Helper's socket. Its methods wait without limit, like a hanging disk.
type Client string

// An upgrade restarts the helper together with the agent, so a request can get lost.
const attempts, attemptPause = 5, 20 * time.Millisecond

// Directory makes a directory usable for this process. A missing one is created if create is set, and is no
// error otherwise.
func (c Client) Directory(path string, create bool) error {
	_, _, err := c.ask(request{Do: "directory", Path: filepath.Clean(path), Create: create})
	return err
}

// Pool makes the directory of a pool usable for this process. It changes nothing unless that holds a pool.
func (c Client) Pool(path string) error {
	_, _, err := c.ask(request{Do: "pool", Path: filepath.Clean(path)})
	return err
}

// NewPool is Directory for the directory that an admin has named for a pool.
func (c Client) NewPool(path string, create bool) error {
	_, _, err := c.ask(request{Do: "new-pool", Path: filepath.Clean(path), Create: create})
	return err
}

// Listen opens one of the sockets that trinas.toml names.
func (c Client) Listen(path string) (net.Listener, error) {
	_, socket, err := c.ask(request{Do: "listen", Path: path})
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	return net.FileListener(socket)
}

// ThinPool has root call thin.Query.
func (c Client) ThinPool(device string) (thin.Status, error) {
	a, _, err := c.ask(request{Do: "thin-pool", Path: device})
	return a.ThinPool, err
}

// KernelSettings has root start trinas-memory.service.
func (c Client) KernelSettings() error {
	_, _, err := c.ask(request{Do: "kernel-settings"})
	return err
}

func (c Client) ask(r request) (a reply, file *os.File, err error) {
	for range attempts {
		if a, file, err = c.exchange(r); err == nil && a.Error != "" {
			return a, nil, errors.New(a.Error)
		} else if err == nil {
			return a, file, nil
		}
		time.Sleep(attemptPause)
	}
	return a, nil, fmt.Errorf("trinas-data.service does not answer (%w): see systemctl status trinas-data.socket trinas-data.service", err)
}

func (c Client) exchange(r request) (a reply, file *os.File, err error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: string(c), Net: "unix"})
	if err != nil {
		return a, nil, err
	}
	defer conn.Close()
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return a, nil, err
	}
	message, control := make([]byte, maxMessageBytes), make([]byte, unix.CmsgSpace(4))
	n, controlBytes, _, _, err := conn.ReadMsgUnix(message, control)
	if err != nil {
		return a, nil, err
	}
	if all, _ := unix.ParseSocketControlMessage(control[:controlBytes]); len(all) > 0 {
		if fds, _ := unix.ParseUnixRights(&all[0]); len(fds) > 0 {
			file = os.NewFile(uintptr(fds[0]), r.Path)
		}
	}
	return a, file, json.Unmarshal(message[:n], &a)
}
