package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"trinas/test/lab"
)

// recordProfiles writes the CPU profiles of the primary and a secondary to s.profileDir, one for each
// pattern and each node that has the guest. make pgo merges them.
func recordProfiles(ctx context.Context, s settings) (err error) {
	l, err := lab.Open(ctx, lab.Options{Binary: s.binary, Dir: s.dir, Nodes: 3, Profiles: true, Config: "[log]\nlimit = \"256MiB\"\n"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(), l.Remove()) }()
	cluster, err := startCluster(ctx, l)
	if err != nil {
		return err
	}
	for _, n := range l.Nodes[:2] {
		guest := trinasAt(l, cluster, n, ourName)
		image, err := guest.create(ctx, n.Name+".img", s.imageBytes)
		if err == nil {
			_, err = guest.fio(ctx, time.Hour, guestRun{job{"write", 1 << 20, 4}, image, s.imageBytes, true})
		}
		for _, j := range []job{{"randwrite", 4096, 1}, {"randwrite", 4096, 16}, {"randread", 4096, 16}, {"randwrite", 1 << 20, 4}} {
			name := fmt.Sprintf("%s-%d-depth%d-on-%s", j.mode, j.size, j.depth, n.Name)
			if err == nil && s.pattern.MatchString(name) {
				err = profileRun(ctx, s, l.Nodes[:2], name, guest, guestRun{j, image, s.imageBytes, false})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func profileRun(ctx context.Context, s settings, nodes []*lab.Node, name string, guest *system, run guestRun) error {
	if err := guest.prepare(ctx, false); err != nil {
		return err
	}
	errs := make([]error, len(nodes))
	var recording sync.WaitGroup
	for i, n := range nodes {
		recording.Go(func() {
			var profile []byte
			if profile, errs[i] = n.Profile(ctx, max(int(s.seconds), 1)); errs[i] == nil {
				errs[i] = os.WriteFile(filepath.Join(s.profileDir, name+"."+n.Name+".pprof"), profile, 0o644)
			}
		})
	}
	_, err := guest.fio(ctx, s.length(), run)
	recording.Wait()
	return errors.Join(append(errs, err)...)
}
