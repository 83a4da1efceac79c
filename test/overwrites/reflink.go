package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	reflinkImageBytes = 128 * mib
	reflinkRounds     = 8 // each writes as many bytes as the image has
)

// target is an image that is overwritten in place, or by reflinks if it has a staging file.
type target struct {
	name           string
	image, staging *os.File

	writing, cloning, syncing time.Duration
}

// measureReflinks compares overwrites in place with overwrites by reflink.
func measureReflinks(ctx context.Context, parent string) error {
	buf, err := unix.Mmap(-1, 0, mib, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // aligned for O_DIRECT
	if err != nil {
		return fmt.Errorf("allocate a buffer: %w", err)
	}
	defer unix.Munmap(buf)
	for i := range buf {
		buf[i] = byte(rand.Uint32())
	}
	for _, p := range []struct{ bytes, alignment int }{{mib, mib}, {mib, blockBytes}, {largeBytes, blockBytes}} {
		fmt.Printf("%d KiB at random multiples of %d KiB:\n", p.bytes/kib, p.alignment/kib)
		if err := comparePattern(ctx, parent, buf, p.bytes, int64(p.alignment)); err != nil {
			return err
		}
	}
	return nil
}

func comparePattern(ctx context.Context, parent string, buf []byte, bytes int, alignment int64) error {
	dir, err := os.MkdirTemp(parent, "reflink")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var files [3]*os.File
	for i := range files {
		if files[i], err = os.OpenFile(filepath.Join(dir, fmt.Sprint(i)), os.O_CREATE|os.O_RDWR|unix.O_DIRECT|unix.O_DSYNC, 0o600); err != nil {
			return err
		}
		defer files[i].Close()
	}
	targets := []*target{{name: "in place", image: files[0]}, {name: "reflink", image: files[1], staging: files[2]}}
	for _, t := range targets {
		for range reflinkImageBytes / mib {
			if _, err := t.image.Write(buf); err != nil {
				return err
			}
		}
	}
	random, writes := rand.New(rand.NewPCG(1, 1)), reflinkImageBytes/bytes
	for range reflinkRounds {
		offsets := make([]int64, writes)
		for i := range offsets {
			offsets[i] = random.Int64N(int64(reflinkImageBytes-bytes)/alignment+1) * alignment
		}
		for _, t := range targets { // in turns, so that other load affects both alike
			if err := errors.Join(ctx.Err(), t.round(buf[:bytes], offsets)); err != nil {
				return err
			}
		}
	}
	for _, t := range targets {
		if err := t.print(ctx, buf, reflinkRounds*writes); err != nil {
			return err
		}
	}
	return nil
}

// round writes p at each offset, and ends as a checkpoint would: it syncs the image, and empties the staging file.
func (t *target) round(p []byte, offsets []int64) error {
	if t.staging == nil {
		return timed(&t.writing, func() (err error) {
			for i := 0; i < len(offsets) && err == nil; i++ {
				_, err = t.image.WriteAt(p, offsets[i])
			}
			return err
		})
	}
	// Without O_DSYNC, which would make each FICLONERANGE sync the file system's journal.
	from, err := os.Open(t.staging.Name())
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(t.image.Name(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer to.Close()
	for i, offset := range offsets {
		at := int64(i * len(p))
		if err := timed(&t.writing, func() error { _, err := t.staging.WriteAt(p, at); return err }); err != nil {
			return err
		}
		clone := unix.FileCloneRange{Src_fd: int64(from.Fd()), Src_offset: uint64(at), Src_length: uint64(len(p)), Dest_offset: uint64(offset)}
		if err := timed(&t.cloning, func() error { return unix.IoctlFileCloneRange(int(to.Fd()), &clone) }); err != nil {
			return fmt.Errorf("reflink into %s: %w: use a directory on XFS or btrfs", to.Name(), err)
		}
	}
	return timed(&t.syncing, func() error { return errors.Join(to.Sync(), t.staging.Truncate(0)) })
}

func (t *target) print(ctx context.Context, buf []byte, writes int) error {
	var reading time.Duration
	for offset := int64(0); offset < reflinkImageBytes; offset += mib {
		if err := timed(&reading, func() error { _, err := t.image.ReadAt(buf, offset); return err }); err != nil {
			return err
		}
	}
	out, err := exec.CommandContext(ctx, "filefrag", t.image.Name()).Output()
	if err != nil {
		return fmt.Errorf("filefrag: %w", err)
	}
	each := func(d time.Duration) float64 { return d.Seconds() * 1000 / float64(writes) }
	fmt.Printf("  %-8s  per write %.2f ms, clone %.2f ms, checkpoint %.2f ms; read %.0f MiB/s; %s\n", t.name, each(t.writing), each(t.cloning),
		each(t.syncing), reflinkImageBytes/mib/reading.Seconds(), strings.TrimSpace(strings.TrimPrefix(string(out), t.image.Name()+":")))
	return nil
}

// timed adds the duration of f to total.
func timed(total *time.Duration, f func() error) error {
	began := time.Now()
	err := f()
	*total += time.Since(began)
	return err
}
