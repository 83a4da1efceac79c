package main

import (
	"fmt"
	"os"
	"path/filepath"

	"trinas/test/lab/records"
)

// liveSnapshots are taken of the guest's disk while it writes.
const liveSnapshots = 5

func snapshotName(i int) string { return fmt.Sprintf("live%d", i) }

// snapshots takes snapshots of the guest that runs, through one node after the other. A clone of each has every record that was acknowledged
// before, and those that follow without a gap: as after a power cut at that moment.
func (s *scenario) snapshots(guest *records.Incarnation) error {
	var moments [liveSnapshots][2]uint64 // the last record before the snapshot, and behind it
	for i := range moments {
		before := guest.Said().Last
		if _, err := s.trinas(s.nodes[i%len(s.nodes)], "image", "snapshot", s.volume, snapshotName(i), diskName); err != nil {
			return err
		}
		moments[i] = [2]uint64{before, guest.Said().Last}
		checks.Report(snapshotName(i)+": the guest goes on", s.goesOn(guest))
	}
	for i, m := range moments {
		last, err := s.lastIn(s.nodes[(i+1)%len(s.nodes)], snapshotName(i), snapshotName(i)+".raw")
		if err == nil && (last < m[0] || last > m[1]+2) { // one on its way, and one that the host had not heard of
			err = fmt.Errorf("it ends at record %d; the guest was between %d and %d", last, m[0], m[1])
		}
		checks.Report(snapshotName(i)+" has what was acknowledged, and no more", err)
	}
	return nil
}

// lastIn clones a snapshot to a file of the name clone, and gives the last record in it, all before which are there.
func (s *scenario) lastIn(n *node, snapshot, clone string) (last uint64, err error) {
	if _, err := s.trinas(n, "image", "clone", s.volume, diskName, clone, "--snapshot", snapshot); err != nil {
		return 0, err
	}
	copied := filepath.Join(s.dir, clone)
	if err := n.host().Convert(s.ctx, n.host().URL("/"+s.volume, clone), copied); err != nil {
		return 0, err
	}
	disk, err := os.ReadFile(copied)
	if err != nil {
		return 0, err
	}
	for at := 0; at < len(disk); at += records.Bytes {
		r, written, err := records.Parse(disk[at:][:records.Bytes])
		switch {
		case err != nil:
			return last, fmt.Errorf("record %d: %w", last+1, err)
		case !written && last == 0:
			return 0, fmt.Errorf("it has no record")
		case written && r.Number != last+1, written && at/records.Bytes != int(last):
			return last, fmt.Errorf("record %d is in the place of %d", r.Number, at/records.Bytes+1)
		case written:
			last = r.Number
		}
	}
	return last, os.Remove(copied)
}

// rollback has the disk, which no guest uses now, become what it was at a snapshot, and starts the guest from it.
func (s *scenario) rollback(n *node) error {
	was, err := s.lastIn(n, snapshotName(liveSnapshots-1), "last.raw")
	if err != nil {
		return err
	}
	if _, err := s.trinas(n, "image", "rollback", s.volume, snapshotName(liveSnapshots-1), diskName, "--yes"); err != nil {
		return err
	}
	if err := s.activate(n); err != nil {
		return err
	}
	guest, err := s.boot(n, 3)
	if err != nil {
		return err
	}
	found := guest.Said()
	if err = found.Fault(); err == nil && found.Found != was {
		err = fmt.Errorf("%d records, and %d in the snapshot", found.Found, was)
	}
	checks.Report("rolled back, the guest finds what it had at the snapshot", err)
	checks.Report("and goes on from there", s.goesOn(guest))
	_, err = s.trinas(s.nodes[0], "image", "rollback", s.volume, snapshotName(0), diskName, "--yes")
	now := guest.Said()
	if err == nil {
		err = fmt.Errorf("nobody has refused it")
	} else {
		err = now.Fault()
	}
	checks.Report("a rollback under the running guest is refused", err)
	guest.Machine().Kill()
	return s.deactivate(n)
}
