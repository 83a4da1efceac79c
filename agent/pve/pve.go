// Package pve reads Proxmox VE's cluster file system (pmxcfs, usually /etc/pve). It stores
// invitations and the records of evacuated nodes in the part that only root can read. An ordinary
// directory with the same layout also works.
//
// pmxcfs holds the same small files on every node of a Proxmox cluster. Without quorum, writes fail with
// "permission denied". While pmxcfs is stopped, its directories are missing. It can also hang, and a process
// that waits for it in the kernel cannot be killed. Guests depend on the agent, so the agent reaches pmxcfs
// through a separate process, the proxy (Dir.Serve).
//
// This package must never store a secret where a user other than root can read it.
//
// Floor 0.
package pve

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"time"
)

// Dir is the mount point of the cluster file system. It is a path of this process, or of the proxy if
// ViaProxy has returned it.
type Dir string

// behind is the prefix of a Dir that is reached through the proxy: "unix:SOCKET:/PATH".
const behind = "unix:"

// ViaProxy returns the same cluster file system, reached through the proxy that listens at socket.
func (d Dir) ViaProxy(socket string) Dir { return Dir(behind + socket + ":" + string(d)) }

// String returns the mount point.
func (d Dir) String() string {
	_, at := d.split()
	return at
}

// split returns the proxy's socket, which is "" without a proxy, and the mount point.
func (d Dir) split() (socket, at string) {
	if rest, ok := strings.CutPrefix(string(d), behind); ok {
		socket, at, _ = strings.Cut(rest, ":")
		return socket, at
	}
	return "", string(d)
}

func (d Dir) files() files {
	socket, at := d.split()
	if socket != "" {
		return proxy{socket: socket, at: at, timeout: proxyTimeout}
	}
	return mountedAt(at)
}

// Run runs one of Proxmox's commands. The proxy runs only those that the agent needs.
func (d Dir) Run(ctx context.Context, command string, args ...string) error {
	return d.files().run(ctx, command, args...)
}

const invitationFormat = 1

// Invitation lets one node join a trinas cluster automatically. Its token is a secret.
type Invitation struct {
	Format      int       `json:"format"`
	Cluster     string    `json:"cluster"` // the cluster's ID
	ClusterName string    `json:"cluster_name"`
	Node        string    `json:"node"`      // the invited node
	Addresses   []string  `json:"addresses"` // host:port of members, to be asked in turn
	Token       string    `json:"token"`     // it also identifies the cluster's certificate authority
	Expires     time.Time `json:"expires"`
}

// nodeName matches the names that Proxmox allows for a node.
var nodeName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?$`)

// Present reports whether the cluster file system exists. One that does not answer counts as present, so that
// the caller's next operation reports the cause. An empty Dir is never present.
func (d Dir) Present() bool {
	if d == "" {
		return false
	}
	_, err := d.files().list("nodes")
	return !errors.Is(err, fs.ErrNotExist)
}

// Nodes returns the sorted names of the Proxmox cluster's nodes.
func (d Dir) Nodes() ([]string, error) {
	names, err := d.files().list("nodes")
	if err != nil {
		return nil, fmt.Errorf("list the nodes of Proxmox: %w", err)
	}
	var out []string
	for _, n := range names {
		if name, folder := strings.CutSuffix(n, "/"); folder && nodeName.MatchString(name) {
			out = append(out, name)
		}
	}
	return out, nil
}

// ours is the directory for trinas's files in the cluster file system.
const ours = "priv/trinas"

// setRecord replaces a file in that directory with a value in JSON, or removes it.
func (d Dir) setRecord(name string, value any, remove bool) error {
	raw, err := json.Marshal(value)
	if remove {
		if err = d.files().remove(name); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	} else if err == nil {
		err = d.files().write(name, append(raw, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path.Join(d.String(), name), err)
	}
	return nil
}

func invitationFile(node string) (string, error) {
	if !nodeName.MatchString(node) {
		return "", fmt.Errorf("invitation for %q: not a valid node name", node)
	}
	return path.Join(ours, strings.ToLower(node)+".json"), nil
}

// Invitation reads a node's invitation. The error matches fs.ErrNotExist if there is none.
func (d Dir) Invitation(node string) (Invitation, error) {
	name, err := invitationFile(node)
	if err != nil {
		return Invitation{}, err
	}
	raw, err := d.files().read(name)
	if err != nil {
		return Invitation{}, err
	}
	var inv Invitation
	if err := json.Unmarshal(raw, &inv); err != nil {
		return Invitation{}, fmt.Errorf("decode %s/%s: %w", d, name, err)
	}
	if inv.Format != invitationFormat || !strings.EqualFold(inv.Node, node) {
		return Invitation{}, fmt.Errorf("%s/%s has format %d and is for node %q: it is another version's, or was copied; "+
			"remove it, a member writes a new one", d, name, inv.Format, inv.Node)
	}
	return inv, nil
}

// Invite atomically replaces the invitation of a node.
func (d Dir) Invite(inv Invitation) error {
	name, err := invitationFile(inv.Node)
	if err != nil {
		return err
	}
	inv.Format = invitationFormat
	raw, err := json.MarshalIndent(inv, "", " ")
	if err != nil {
		return err
	}
	if err := d.files().write(name, append(raw, '\n')); err != nil {
		return fmt.Errorf("write an invitation: %w", err)
	}
	return nil
}

// Withdraw removes a node's invitation, if there is one.
func (d Dir) Withdraw(node string) error {
	name, err := invitationFile(node)
	if err != nil {
		return err
	}
	if err := d.files().remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("withdraw an invitation: %w", err)
	}
	return nil
}

// Invited returns the nodes that have an invitation from any trinas cluster, in lower case.
func (d Dir) Invited() ([]string, error) {
	names, err := d.files().list(ours)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list invitations: %w", err)
	}
	var out []string
	for _, n := range names {
		if name, ok := strings.CutSuffix(n, ".json"); ok && nodeName.MatchString(name) {
			out = append(out, name)
		}
	}
	return out, nil
}

// HostName returns the name that Proxmox gives this host, or "" if it cannot be read.
func HostName() string {
	full, _ := os.Hostname()
	name, _, _ := strings.Cut(full, ".")
	return name
}
