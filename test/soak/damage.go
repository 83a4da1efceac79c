package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
	"trinas/test/lab/blockdev"
)

const (
	sectorBytes = 512
	bulkSectors = 4 // are damaged in the bulk data
	// busyBytes is the part of a guest's disk at which its other damage is aimed.
	busyBytes = 512 << 20
)

// damageSectors overwrites sectors of a node's replicas without its agent's knowledge: a few in the bulk
// data, and one in every object. After a verification, those in the bulk data must have their bytes
// back. The others may be overwritten, trimmed or merged first, so only the guests and later
// verifications can judge them.
func (s *soak) damageSectors(ctx context.Context, n *lab.Node, seed uint64) error {
	random := rand.New(rand.NewPCG(seed, 0))
	defer s.expectDamage(n.Name)()
	holders := map[int64]string{} // by offset in the bulk data
	for range bulkSectors {
		offset := random.Int64N(s.bulk.SizeBytes/sectorBytes) * sectorBytes
		path, err := s.findBulk(n, offset)
		if err != nil {
			return err
		}
		holders[offset] = path
	}
	for offset, path := range holders {
		if err := damage(path, offset); err != nil {
			return err
		}
	}
	for _, path := range objects(n) {
		err := damage(path, random.Int64N(busyBytes/sectorBytes)*sectorBytes)
		if err != nil && !errors.Is(err, os.ErrNotExist) { // a merge has removed it
			return err
		}
	}
	if err := s.awaitVerification(ctx); err != nil {
		return err
	}
	return s.await(ctx, "the repaired sectors", stepLimit, func(context.Context) error {
		for offset := range holders {
			if _, err := s.findBulk(n, offset); err != nil {
				return err
			}
		}
		return nil
	})
}

// spoilSector makes a sector of the bulk data on a node's hard disk unreadable. Each read of it then blocks that disk
// for seconds. A verification must write it again.
func (s *soak) spoilSector(ctx context.Context, n *lab.Node, seed uint64) error {
	defer s.expectDamage(n.Name)()
	offset := rand.New(rand.NewPCG(seed, 0)).Int64N(s.bulk.SizeBytes/blockdev.SectorBytes) * blockdev.SectorBytes
	path, err := s.findBulk(n, offset)
	if err != nil {
		return err
	}
	onDisk, err := evict(path, offset)
	if err != nil {
		return fmt.Errorf("find byte %d of %s on its disk: %w", offset, path, err)
	}
	disk := s.disks[n][1]
	disk.MakeUnreadable(onDisk)
	if err := s.awaitVerification(ctx); err != nil {
		return err
	}
	return s.await(ctx, "the rewritten sector", stepLimit, func(context.Context) error {
		if disk.Unreadable() > 0 {
			return fmt.Errorf("byte %d of %s is still unreadable", offset, path)
		}
		_, err := s.findBulk(n, offset)
		return err
	})
}

// evict removes a file from the page cache, and returns where on the disk its block at an offset is.
func evict(path string, offset int64) (onDisk int64, err error) {
	const fibmap = 1 // linux/fs.h
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		return 0, err
	}
	block := int32(offset / blockdev.SectorBytes)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fibmap, uintptr(unsafe.Pointer(&block))); errno != 0 {
		return 0, errno
	}
	return int64(block) * blockdev.SectorBytes, nil
}

// objects returns the files that hold the data of a node's replicas.
func objects(n *lab.Node) []string {
	fast, _ := filepath.Glob(filepath.Join(n.DataDir(), "volumes/*/objects/*/*")) // the patterns are valid
	slow, _ := filepath.Glob(filepath.Join(poolDir(n), "*/volumes/*/objects/*/*"))
	return append(slow, fast...)
}

// findBulk returns the object that has a sector of the bulk data. Objects keep an image's offsets.
func (s *soak) findBulk(n *lab.Node, offset int64) (string, error) {
	want, got := make([]byte, sectorBytes), make([]byte, sectorBytes)
	if _, err := io.ReadFull(s.bulk.ReaderAt(offset), want); err != nil {
		return "", err
	}
	for _, path := range objects(n) {
		f, err := os.Open(path)
		if err != nil {
			continue // a merge has removed it
		}
		_, err = f.ReadAt(got, offset)
		if f.Close(); err == nil && bytes.Equal(got, want) {
			return path, nil
		}
	}
	return "", fmt.Errorf("no object of %s has the right sector at byte %d of the bulk data", n.Name, offset)
}

// damage overwrites the first allocated sector from an offset on, or else the file's first one.
func damage(path string, offset int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	garbage := bytes.Repeat([]byte("damaged!"), sectorBytes/8)
	for _, from := range []int64{offset, 0} {
		at, err := f.Seek(from, unix.SEEK_DATA)
		if err == nil && at < info.Size() {
			_, err = f.WriteAt(garbage[:min(sectorBytes, info.Size()-at)], at)
		}
		if !errors.Is(err, unix.ENXIO) { // no data follows
			return err
		}
	}
	return nil
}
