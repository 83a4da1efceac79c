package main

import (
	"context"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/pve"
	"trinas/test/internal/wait"
)

const oneVoteFile = "/run/pve-expected-1"

// lock holds a file until it is closed, or until the host dies.
func lock(path string) (*os.File, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (h host) online() bool {
	f, err := os.Open(sharedDir + "online/" + string(h))
	if err != nil {
		return false
	}
	defer f.Close()
	holder := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &holder) == nil && holder.Type != unix.F_UNLCK
}

func hosts() (all []host) {
	names, err := pve.Dir(pveDir).Nodes()
	warn(err)
	for _, name := range names {
		all = append(all, host(name))
	}
	return all
}

func quorate() bool {
	q, err := pve.Dir(pveMount).Quorum()
	return err == nil && q.Quorate
}

func (h host) corosync(ctx context.Context) error {
	vote, err := lock(sharedDir + "online/" + string(h))
	if err != nil {
		return err
	}
	for wait.Sleep(ctx, 300*time.Millisecond) == nil {
		warn(h.writeMembers())
	}
	return errors.Join(vote.Close(), h.writeMembers())
}

// writeMembers records which hosts this one sees.
func (h host) writeMembers() error {
	list, votes, quorum := map[host]any{}, 0, 0
	for i, other := range hosts() {
		online := 0
		if h.online() && other.online() {
			online = 1
		}
		votes += online
		list[other] = map[string]any{"id": i + 1, "online": online, "ip": "10.77.0." + other[1:]}
	}
	if votes > 1 {
		_ = os.Remove(oneVoteFile) // a host that joins raises the expected votes again
	}
	if 2*votes > len(list) || votes == 1 && exists(oneVoteFile) {
		quorum = 1
	}
	return h.replaceJSON(pveDir+".members."+string(h), map[string]any{"nodename": h, "nodelist": list,
		"cluster": map[string]any{"name": "lab", "nodes": len(list), "quorate": quorum}})
}
