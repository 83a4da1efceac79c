// Package pve reads Proxmox VE's cluster file system (pmxcfs, usually /etc/pve). It stores
// invitations and the records of evacuated nodes in the part that only root can read. An ordinary
// directory with the same layout also works.
//
// pmxcfs holds the same small files on every node of a Proxmox cluster. Without quorum, writes fail
// with "permission denied". While pmxcfs is stopped, its directories are missing. It can also hang,
// and a process that waits for it in the kernel cannot be killed. Guests depend on the agent, so
// the agent reaches pmxcfs through a separate process (Door).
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

// Dir is where the cluster file system is mounted, as seen by this process or, made by Behind, by a Door's.
type Dir string

// behind begins a Dir that is reached through a door: "unix:SOCKET:/PATH".
const behind = "unix:"

// ViaProxy is the same cluster file system, reached through the Door that listens at socket.
func (d Dir) ViaProxy(socket string) Dir { return Dir(behind + socket + ":" + string(d)) }

// String is the path where it is mounted.
func (d Dir) String() string {
	_, at := d.split()
	return at
}

// split returns the door's socket, "" for none, and the path.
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
		return proxy{socket: socket, at: at, timeout: doorTimeout}
	}
	return mountedAt(at)
}

// Run runs one of Proxmox's commands beside the cluster file system. A Door knows which it may.
func (d Dir) Run(ctx context.Context, command string, args ...string) error {
	return d.files().run(ctx, command, args...)
}

const invitationFormat = 1

// Invitation lets one node join a trinas cluster by itself. Its token is a secret.
type Invitation struct {
	Format      int       `json:"format"`
	Cluster     string    `json:"cluster"` // its id
	ClusterName string    `json:"cluster_name"`
	Node        string    `json:"node"`      // whom it is for
	Addresses   []string  `json:"addresses"` // host:port of members, to be asked in turn
	Token       string    `json:"token"`     // names the cluster's authority too
	Expires     time.Time `json:"expires"`
}

// nodeName is what Proxmox allows a node to be called.
var nodeName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?$`)

// Present tells whether the cluster file system is there. One that does not answer is: whoever needs it then learns why it cannot be
// had. "" is never there.
func (d Dir) Present() bool {
	if d == "" {
		return false
	}
	_, err := d.files().list("nodes")
	return !errors.Is(err, fs.ErrNotExist)
}

// Nodes are the names of the Proxmox cluster's nodes, sorted.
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

// ours is the directory of what trinas keeps in the cluster file system.
const ours = "priv/trinas"

func invitationFile(node string) (string, error) {
	if !nodeName.MatchString(node) {
		return "", fmt.Errorf("invitation for %q: not a valid node name", node)
	}
	return path.Join(ours, strings.ToLower(node)+".json"), nil
}

// Invitation reads the one for node. fs.ErrNotExist when there is none.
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

// Invite writes an invitation in place of the former one for its node. Readers see the one or the
// other, whole.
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

// Withdraw removes the invitation for node, where there is one.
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

// Invited are the nodes, in lower case, for which there is an invitation, whoever's.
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
