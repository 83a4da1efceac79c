package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/test/internal/wait"
	"trinas/test/lab"
)

// pingGoal is the p99 of a ping over a fallback link that leaves corosync enough of it, in ms.
const pingGoal = 20

// busyLinks saturates the preferred link, and then cuts it, so that the same load uses the fallback link.
func (b *scaleBench) busyLinks(ctx context.Context) error {
	for _, rate := range []string{"100mbit", "1gbit"} {
		if err := b.withLab(ctx, lab.Options{Nodes: 3, SecondNetwork: true}, func(c *cluster) error {
			return b.busyLink(ctx, c, rate)
		}); err != nil {
			return fmt.Errorf("%s: %w", rate, err)
		}
	}
	return nil
}

func (b *scaleBench) busyLink(ctx context.Context, c *cluster, rate string) error {
	if err := errors.Join(c.SetRateWithQueue(ctx, false, rate), c.SetRateWithQueue(ctx, true, rate)); err != nil {
		return err
	}
	length := b.scaledTime(20 * time.Second)
	before := c.countEvents("primary", "link-fallback")
	mib, err := c.saturate(ctx, func() error { return wait.Sleep(ctx, length) })
	if err != nil {
		return err
	}
	b.note(trial{Name: "busy link of " + rate + ": moves of the primary or the traffic", Value: float64(c.countEvents("primary", "link-fallback") - before),
		Most: true, Detail: fmt.Sprintf("the guests wrote %.1f MiB/s", mib)})

	before = c.countEvents("link-fallback")
	for _, n := range c.Nodes {
		if err := c.Cut(ctx, n); err != nil {
			return err
		}
	}
	if ok, err := poll(ctx, time.Minute, func() (bool, error) { return c.countEvents("link-fallback") >= before+6, nil }); !ok {
		return errors.Join(err, errors.New("the traffic does not move to the fallback link"))
	}
	var pings loaded
	if mib, err = c.saturate(ctx, func() (err error) {
		pings.rounds, err = ping(ctx, c.first, c.SecondAddress(c.Nodes[1]), length)
		return err
	}); err != nil {
		return err
	}
	b.note(trial{Name: "fallback link of " + rate + ": p99 of a ping", Value: pings.millis(0.99), Unit: " ms", Goal: pingGoal, Most: true,
		Detail: fmt.Sprintf("%d pings, the longest %.1f ms; the guests wrote %.1f MiB/s", len(pings.rounds), pings.millis(1), mib)})
	return nil
}

// saturate has a guest on each node write 1 MiB at depth 8 during do. It returns their MiB per second.
func (c *cluster) saturate(ctx context.Context, do func() error) (float64, error) {
	began, writes := time.Now(), 0
	for _, n := range c.Nodes {
		images, err := n.OpenImages(ctx, volume, n.Name+".raw")
		if err != nil {
			return 0, err
		}
		c.opened = append(c.opened, images)
		inner := do
		do = func() error {
			done, err := during(ctx, images, lab.Scattered(1<<20, 8, neighborBytes), inner)
			writes += done.writes
			return err
		}
	}
	err := do()
	return float64(writes) / time.Since(began).Seconds(), err
}

// countEvents returns how often all nodes together have logged one of the events.
func (c *cluster) countEvents(names ...string) (count int) {
	for _, n := range c.Nodes {
		log, _ := os.ReadFile(n.LogFile()) // a node without a log fails the row elsewhere
		for _, name := range names {
			count += strings.Count(string(log), " event="+name+" ")
		}
	}
	return count
}

// ping returns the sorted round trips from a node to an address.
func ping(ctx context.Context, from *lab.Node, to string, length time.Duration) (trips []time.Duration, err error) {
	out, err := from.Host.Output(ctx, "ping", "-n", "-i", "0.01", "-w", fmt.Sprint(int(length.Seconds())), to)
	for _, found := range regexp.MustCompile(`time=([0-9.]+) ms`).FindAllSubmatch(out, -1) {
		trip, _ := time.ParseDuration(string(found[1]) + "ms") // the pattern admits only numbers
		trips = append(trips, trip)
	}
	if slices.Sort(trips); len(trips) == 0 {
		return nil, errors.Join(err, errors.New("no ping was answered"))
	}
	return trips, nil
}
