package inside

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"syscall"

	"trinas/agent/control"
	"trinas/agent/rescue"
	"trinas/replica/disk"
	"trinas/test/lab"
)

// expectation is what a file of the volume must hold.
type expectation struct {
	path     string
	want     sectors
	inFlight step
}

// audit checks what the last cut has left, and ends with running agents.
//
// A write needs only a majority, so the third replica may lack the end of the log. The agents therefore run
// until it has caught up, without guests and without any repair. Then each data directory is read alone.
func (r *round) audit(ctx context.Context) error {
	if err := r.startAgents(ctx); err != nil {
		return err
	}
	clones, err := r.cloneSnapshots(ctx)
	if err == nil {
		err = r.awaitReplicas(ctx)
	}
	if err == nil {
		err = r.awaitResyncs(ctx)
	}
	if err != nil {
		return err
	}
	if err := r.freezeAgents(); err != nil { // a restart would take much longer
		return err
	}
	files := clones
	for _, g := range r.guests {
		files = append(files, expectation{g.model.kind.image(), g.model.image, g.model.next()})
	}
	for _, n := range r.lab.Nodes {
		err = errors.Join(err, auditReplica(ctx, n, files))
	}
	if err := errors.Join(err, r.expectNoDamage()); err != nil {
		return err
	}
	r.say("each replica has the right bytes in %d files", len(files))
	r.signalAgents(syscall.SIGCONT)
	for _, clone := range clones {
		f := r.lab.Nodes[0].File(volumeName, clone.path, false)
		err = errors.Join(err, f.Remove(ctx))
		f.Close()
	}
	if err == nil {
		err = r.awaitReplicas(ctx)
	}
	if err == nil && r.boot == r.cuts {
		_, err = r.lab.Nodes[0].CLI(ctx, "verify", volumeName)
	}
	return errors.Join(err, r.expectNoDamage())
}

// cloneSnapshots makes the snapshots readable as files. That copies no data.
func (r *round) cloneSnapshots(ctx context.Context) (clones []expectation, err error) {
	client := control.NewClient(r.lab.Nodes[0].Socket())
	defer client.Close()
	for _, g := range r.guests {
		for name, want := range g.model.snapshots {
			if name == g.model.next().snapshot {
				continue // its deletion was in flight
			}
			clone := expectation{path: name + "-of-" + g.model.kind.image(), want: want}
			if err := client.CloneImage(ctx, volumeName, g.model.kind.image(), name, clone.path); err != nil {
				return nil, err
			}
			clones = append(clones, clone)
		}
	}
	return clones, nil
}

func auditReplica(ctx context.Context, n *lab.Node, files []expectation) error {
	store, err := rescue.OpenFS(disk.OS(n.DataDir()), rescue.Options{Uncommitted: true, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	defer store.Close()
	v, err := store.Volume(volumeName)
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	if v.Unfinished || v.Incomplete() {
		return fmt.Errorf("%s: its replica counts as incomplete, or its resync as unfinished", n.Name)
	}
	for _, e := range files {
		if wrong := e.check(ctx, v); wrong != nil {
			err = errors.Join(err, fmt.Errorf("%s on %s: %w", e.path, n.Name, wrong))
		}
	}
	return err
}

func (e expectation) check(ctx context.Context, v *rescue.Volume) error {
	file, err := v.Lookup(e.path)
	if errors.Is(err, fs.ErrNotExist) && e.inFlight.action == recreate {
		return nil
	} else if err != nil {
		return err
	}
	got := make(memoryFile, len(e.want)*sectorBytes)
	mayBeShort := e.inFlight.action == truncate || e.inFlight.action == recreate
	if size := int(file.SizeBytes); size != len(got) && !(mayBeShort && size == e.inFlight.off) {
		return fmt.Errorf("it has %d bytes instead of %d", size, len(got))
	}
	doubts, err := v.Extract(ctx, file, e.path, got, nil)
	if err != nil {
		return err
	}
	if failing := append(doubts.Lost, doubts.Unverified...); len(failing) > 0 {
		err = fmt.Errorf("%v fail their checksums", failing)
	}
	return errors.Join(e.want.compare(got, e.inFlight), err)
}

type memoryFile []byte

func (f memoryFile) WriteAt(p []byte, off int64) (int, error) { return copy(f[off:], p), nil }
