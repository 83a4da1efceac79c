package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

const (
	// idleAfter is a little longer than the agents take to find the cluster idle.
	idleAfter = 70 * time.Second
	// idleWindow has one large probe of each link.
	idleWindow = time.Minute
)

// idleTraffic compares what a node sends beside a guest that rarely writes, and in an idle cluster.
func (b *scaleBench) idleTraffic(ctx context.Context) error {
	return b.withCluster(ctx, 3, "", func(c *cluster) error {
		images, err := c.open(ctx, 0, "guest")
		if err != nil {
			return err
		}
		guest := lab.Scattered(loadBytes, 1, neighborBytes)
		guest.PerSecond = 1
		_, err = during(ctx, images, guest, func() error { return b.noteTraffic(ctx, c, "beside one write a second") })
		if err != nil {
			return err
		}
		if err := wait.Sleep(ctx, idleAfter); err != nil {
			return err
		}
		return b.noteTraffic(ctx, c, "while idle")
	})
}

// noteTraffic scales what the primary's port sends during idleWindow to a day.
func (b *scaleBench) noteTraffic(ctx context.Context, c *cluster, when string) error {
	before, errBefore := c.first.SentBytes()
	errSleep := wait.Sleep(ctx, idleWindow)
	after, errAfter := c.first.SentBytes()
	if err := errors.Join(errBefore, errSleep, errAfter); err != nil {
		return err
	}
	b.note(trial{Name: "the primary sends in a day, " + when, Value: float64(after-before) * float64(24*time.Hour/idleWindow) / 1e9,
		NoGoal: true, Unit: " GB", Detail: fmt.Sprintf("%d bytes in %s", after-before, idleWindow)})
	return nil
}
