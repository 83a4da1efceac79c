package main

import (
	"context"
	"fmt"
	"time"
)

// resync restores an image (again) while a node is down, more than the log keeps for it, and has that node come back.
func (b *longBench) resync(ctx context.Context) error {
	if err := b.ours.ready(ctx); err != nil {
		return err
	}
	away := b.lab.Nodes[len(b.lab.Nodes)-1]
	if err := away.Shutdown(ctx); err != nil {
		return err
	}
	mib := int(b.longBytes >> 20)
	if _, err := b.ours.of(longImage).fill(ctx, b.longBytes, mib); err != nil {
		return err
	}
	begun := time.Now()
	if err := away.Start(ctx); err != nil {
		return err
	}
	if err := b.lab.Nodes[0].AwaitUpToDate(ctx, volume, away.Name); err != nil {
		return err
	}
	took := time.Since(begun)
	speed := float64(b.longBytes) / took.Seconds()
	st, err := away.Status(ctx)
	if err != nil {
		return err
	}
	b.note(trial{Name: "a replica that was away, over resync.rate", Value: speed / float64(st.Agent.Limits.ResyncBytesPerSecond), Goal: 0.8,
		Detail: fmt.Sprintf("%d MiB in %.1f s, %.0f MB/s", mib, took.Seconds(), speed/1e6)})
	return nil
}
