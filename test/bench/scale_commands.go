package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"trinas/test/lab"
)

// commands times the commands whose work grows with the number of snapshots or images.
func (b *scaleBench) commands(ctx context.Context) error {
	return errors.Join(
		b.withCluster(ctx, 3, "", func(c *cluster) error { return b.listImages(ctx, c) }),
		b.withCluster(ctx, 3, "", func(c *cluster) error { return b.listSnapshots(ctx, c) }),
		b.withCluster(ctx, 1, "", func(c *cluster) error { return b.restoreGuest(ctx, c) }))
}

// listSnapshots takes 30 snapshots of each of 30 thin images, with a few writes between them.
func (b *scaleBench) listSnapshots(ctx context.Context, c *cluster) error {
	const (
		snapshots  = 30
		imageBytes = 100 << 30
	)
	names := imageNames(int(b.scaled(30)))
	images, err := c.open(ctx, 0, names...)
	if err != nil {
		return err
	}
	if err := images.Truncate(ctx, imageBytes); err != nil {
		return err
	}
	guests := lab.Scattered(loadBytes, loadDepth, imageBytes)
	guests.Count = 2 * len(names)
	for day := range snapshots {
		if _, err := images.Write(ctx, guests); err != nil {
			return err
		}
		if err := c.agent.TakeSnapshot(ctx, volume, fmt.Sprint("day", day), names); err != nil {
			return err
		}
	}
	total := snapshots * len(names)
	name := fmt.Sprintf("image snapshots --held, %d snapshots of thin %d GiB images", total, imageBytes>>30)
	return b.timeCommand(ctx, c, name, 2*time.Second, total, "image", "snapshots", volume, "--held")
}

// listImages activates 1,000 images, which have the paths that Proxmox gives them.
func (b *scaleBench) listImages(ctx context.Context, c *cluster) error {
	const goal = 200 * time.Millisecond
	total := int(b.scaled(1000))
	client, err := c.first.DialNFS(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	root, err := client.Mnt(ctx, "/"+volume)
	if err != nil {
		return err
	}
	parent, err := client.MkDir(ctx, root, "images", 0o755)
	if err != nil {
		return err
	}
	for i := range total {
		guest := strconv.Itoa(100 + i)
		file := "vm-" + guest + "-disk-0.raw"
		dir, err := client.MkDir(ctx, parent, guest, 0o755)
		if err == nil {
			_, err = client.Create(ctx, dir, file, 0o644)
		}
		if err == nil {
			err = c.agent.Activate(ctx, volume, "images/"+guest+"/"+file, 0)
		}
		if err != nil {
			return err
		}
	}
	with := fmt.Sprintf(", %d active images", total)
	return errors.Join(
		b.timeCommand(ctx, c, "status"+with, goal, 1, "status"),
		b.timeCommand(ctx, c, "df"+with, time.Second, total, "df"),
		b.timeCommand(ctx, c, "points"+with, time.Second, total, "points"),
		b.timeCommand(ctx, c, "image list"+with, goal, total, "image", "list", volume))
}

// restoreGuest restores a guest with four fully written disks of 2 TiB, in place and after its
// disks were removed. The volume looks full, so it keeps no trash, and must be told to keep points.
func (b *scaleBench) restoreGuest(ctx context.Context, c *cluster) error {
	const goal = 2 * time.Second
	shape := newShape(b.scaled(8<<40), 4)
	shape.dirs = []string{"images", "100"}
	if err := c.plant(ctx, shape); err != nil {
		return err
	}
	if err := c.first.Start(ctx); err != nil {
		return err
	}
	if _, err := c.first.CLI(ctx, "protect", volume, "--keep", "daily=7", "--when-full", "pause"); err != nil {
		return err
	}
	err := c.first.Await(ctx, "a restore point", func(ctx context.Context) (bool, error) {
		out, err := c.first.CLI(ctx, "points", "100")
		return bytes.Contains(out, []byte("scheduled")), err
	})
	if err != nil {
		return err
	}
	name := fmt.Sprintf("restore of a guest with %.3g TiB", gibibytes(shape.totalBytes())/1024)
	if err := b.timeCommand(ctx, c, name+" in place", goal, shape.images, "restore", "100", "--yes"); err != nil {
		return err
	}
	for _, image := range imageNames(shape.images) {
		if _, err := c.first.CLI(ctx, "image", "rm", volume, "images/100/"+image); err != nil {
			return err
		}
	}
	return b.timeCommand(ctx, c, name+" after its removal", goal, shape.images, "restore", "100", "--at", "0s", "--yes")
}

// timeCommand notes the time of a command, which must print at least minLines.
func (b *scaleBench) timeCommand(ctx context.Context, c *cluster, name string, goal time.Duration,
	minLines int, args ...string) error {
	began := time.Now()
	out, err := c.first.CLI(ctx, args...)
	took := time.Since(began)
	if err != nil {
		return fmt.Errorf("after %.1f s: %w", took.Seconds(), err)
	}
	if lines := bytes.Count(out, []byte("\n")); lines < minLines {
		return fmt.Errorf("%s: %d lines of output instead of at least %d", name, lines, minLines)
	}
	b.note(trial{Name: name, Value: took.Seconds(), Goal: goal.Seconds(), Most: true, Unit: " s"})
	return nil
}
