package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
)

const (
	// freeingTimeout bounds the wait for an image's space.
	freeingTimeout = 5 * time.Minute
	// freeingQuiet is how long an agent must have freed nothing for it to count as finished.
	freeingQuiet = 2 * time.Second
)

// fragments measures a neighbor's longest write while an image of 4 KiB blocks with holes between
// them is freed. It uses one agent, because three would free three copies on the same disk.
func (b *scaleBench) fragments(ctx context.Context) error {
	blocks := lab.Strided(loadBytes, 64, int(b.scaled(200_000)), 2*loadBytes)
	return b.withCluster(ctx, 1, "", func(c *cluster) error {
		neighbor, err := c.open(ctx, neighborBytes, "neighbor")
		if err != nil {
			return err
		}
		for _, t := range []struct {
			name string
			free func(image *lab.Images) error
		}{
			{"removed", func(image *lab.Images) error { return image.Remove(ctx) }},
			{"truncated", func(image *lab.Images) error { return image.Truncate(ctx, 0) }},
			{"discarded", func(*lab.Images) error {
				return c.discard(ctx, "discarded", int64(blocks.Count)*2*loadBytes-loadBytes)
			}},
		} {
			image, err := c.open(ctx, 0, t.name)
			if err == nil {
				_, err = image.Write(ctx, blocks)
			}
			if err == nil {
				err = b.besideFreeing(ctx, c, neighbor, t.name, blocks.Count, func() error { return t.free(image) })
			}
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
		}
		return nil
	})
}

func (b *scaleBench) besideFreeing(ctx context.Context, c *cluster, neighbor *lab.Images, how string,
	fragments int, free func() error) error {
	unix.Sync() // the file system allocates the fragments only when it writes them back
	guest := lab.Scattered(loadBytes, 1, neighborBytes)
	alone, err := writeFor(ctx, neighbor, guest, b.scaledTime(5*time.Second))
	if err != nil {
		return err
	}
	allocated, err := allocatedBytes(c.replicaDir(c.first))
	if err != nil {
		return err
	}
	beside, err := during(ctx, neighbor, guest, func() error {
		if err := free(); err != nil {
			return err
		}
		return c.awaitFreed(ctx, allocated-int64(fragments)*loadBytes*9/10)
	})
	if err != nil {
		return err
	}
	b.note(trial{Name: fmt.Sprintf("a neighbor's longest write while %d fragments are %s", fragments, how),
		Value: beside.millis(1), Goal: 100, Most: true, Unit: " ms",
		Detail: fmt.Sprintf("without %.1f ms; p99 %.1f, %.1f ms; freed in %.1f s", alone.millis(1),
			beside.millis(0.99), alone.millis(0.99), (beside.took - freeingQuiet).Seconds())})
	return nil
}

// discard discards the first sizeBytes of an image over NBD, as a guest's fstrim does.
func (c *cluster) discard(ctx context.Context, image string, sizeBytes int64) error {
	disk, err := c.activate(ctx, image)
	if err != nil {
		return err
	}
	_, err = c.first.Output(ctx, "qemu-io", "-f", "raw", "-d", "unmap", "-c", fmt.Sprint("discard 0 ", sizeBytes), nbdURL(disk))
	return err
}

// awaitFreed waits until the first node's replica takes at most maxBytes, and the agent has stopped
// freeing blocks. The size alone is not enough: a file's name is gone before its blocks are.
func (c *cluster) awaitFreed(ctx context.Context, maxBytes int64) error {
	lastBusy := time.Now()
	ok, err := poll(ctx, freeingTimeout, func() (bool, error) {
		allocated, err := allocatedBytes(c.replicaDir(c.first))
		if allocated > maxBytes || isFreeingBlocks(c.first.PID()) {
			lastBusy = time.Now()
		}
		return time.Since(lastBusy) >= freeingQuiet, err
	})
	if err == nil && !ok {
		err = fmt.Errorf("the image's space is not free after %v", freeingTimeout)
	}
	return err
}

// allocatedBytes is the disk space of the files below a directory.
func allocatedBytes(dir string) (sum int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // removed meanwhile
		}
		if err == nil {
			sum += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	})
	return sum, err
}

// isFreeingBlocks reports whether a thread of a process is blocked in a system call that can free a
// file's blocks (proc_pid_syscall(5)).
func isFreeingBlocks(pid int) bool {
	freeing := []int{unix.SYS_UNLINKAT, unix.SYS_CLOSE, unix.SYS_FTRUNCATE}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", pid))
	return slices.ContainsFunc(threads, func(path string) bool {
		text, _ := os.ReadFile(path) // empty if the thread has ended
		first, _, _ := strings.Cut(string(text), " ")
		number, err := strconv.Atoi(first)
		return err == nil && slices.Contains(freeing, number)
	})
}
