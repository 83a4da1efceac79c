// Package blockdev models a disk for real file systems: a loop device whose backing file this process
// serves over FUSE. Like most SATA disks, it has no FUA and does one request at a time. It can be slow,
// have unreadable sectors, and lose its write cache with the power.
//
// It must never lose a write that a flush has followed, unless the machine itself crashes: nothing is
// synced to the real disk. Tests only. Needs root and /dev/fuse.
package blockdev

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// SectorBytes is what is unreadable, or lost with the power, as a whole.
const SectorBytes = 4096

// Model describes a device. The zero value takes no time, and loses nothing.
type Model struct {
	Flush     time.Duration // for a flush that follows a write
	Seek      time.Duration // for a request that does not continue the previous one
	BadSector time.Duration // until a read of an unreadable sector fails
	Volatile  bool          // writes since the last flush may be lost in CutPower

	BytesPerSecond int64 // of reads and writes together; 0: unlimited
}

// Device is one disk. Its methods may be called while it serves requests.
type Device struct {
	Path string // of the loop device; PowerOn changes it

	dir       string // where the backing files are mounted
	root      fs.Inode
	image     *os.File
	sizeBytes int64
	flushes   atomic.Int64

	mu         sync.Mutex // held during a request
	model      Model
	powered    *backingFile // nil while the power is off
	dirty      bool
	head       int64            // where the previous request has ended
	busyUntil  time.Time        // when the bytes so far are transferred
	stall      time.Duration    // see TakeStall
	flushed    map[int64][]byte // by sector: what it held at the last flush, if it was written since
	unreadable map[int64]bool   // by sector
}

// Open creates a device whose files are named after dir.
func Open(ctx context.Context, dir string, sizeBytes int64) (*Device, error) {
	image, err := os.Create(dir + ".img")
	if err != nil {
		return nil, err
	}
	d := &Device{dir: dir, image: image, sizeBytes: sizeBytes, flushed: map[int64][]byte{}, unreadable: map[int64]bool{}}
	var server *fuse.Server
	if err = errors.Join(image.Truncate(sizeBytes), os.Mkdir(dir, 0o700)); err == nil {
		server, err = fs.Mount(dir, &d.root, &fs.Options{DirectMountStrict: true, Name: "blockdev", MaxWrite: 1 << 20, DisableSplice: true})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve a device at %s: %w", dir, err), image.Close())
	}
	go func() { // a process in another mount namespace may keep the device after Close
		server.Wait()
		image.Close()
	}()
	if err := d.PowerOn(ctx); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// SetModel applies to all later requests.
func (d *Device) SetModel(m Model) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.model = m
}

// Flushes counts the flushes that have followed a write.
func (d *Device) Flushes() int64 { return d.flushes.Load() }

// TakeStall returns the longest time that the image file has added to a request since the previous call. That is this
// machine's delay, and no part of the model.
func (d *Device) TakeStall() (stall time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	stall, d.stall = d.stall, 0
	return stall
}

// MakeUnreadable makes the sector at an offset unreadable until it is written again.
func (d *Device) MakeUnreadable(offset int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unreadable[offset/SectorBytes] = true
}

// Unreadable counts the sectors that are still unreadable.
func (d *Device) Unreadable() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.unreadable)
}

// Unflushed counts the sectors that CutPower may undo.
func (d *Device) Unflushed() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.flushed)
}

// CutPower undoes about half of the sectors that were written since the last flush. All later requests to
// Path fail, so a file system that is still mounted there can do no harm.
func (d *Device) CutPower(random *rand.Rand) (err error) {
	d.mu.Lock()
	for _, sector := range slices.Sorted(maps.Keys(d.flushed)) {
		if random.IntN(2) == 0 {
			_, failure := d.image.WriteAt(d.flushed[sector], sector*SectorBytes)
			err = errors.Join(err, failure)
		}
	}
	clear(d.flushed)
	d.powered, d.dirty = nil, false
	d.mu.Unlock()
	return errors.Join(err, d.detach())
}

// PowerOn makes the disk's content available at a new Path.
func (d *Device) PowerOn(ctx context.Context) error {
	file, name := &backingFile{device: d}, fmt.Sprint("disk", len(d.root.Children()))
	d.root.AddChild(name, d.root.NewPersistentInode(ctx, file, fs.StableAttr{}), false)
	d.mu.Lock()
	d.powered = file
	d.mu.Unlock()
	out, err := exec.CommandContext(ctx, "losetup", "--find", "--show", filepath.Join(d.dir, name)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("losetup: %w: %s", err, out)
	}
	d.Path = strings.TrimSpace(string(out))
	return nil
}

// detach releases the loop device as soon as nothing uses it.
func (d *Device) detach() error {
	path := d.Path
	if d.Path = ""; path == "" {
		return nil
	}
	if out, err := exec.Command("losetup", "--detach", path).CombinedOutput(); err != nil {
		return fmt.Errorf("losetup --detach %s: %w: %s", path, err, out)
	}
	return nil
}

// Close releases the device as soon as nothing uses it. Its image stays.
func (d *Device) Close() error {
	return errors.Join(d.detach(), unix.Unmount(d.dir, unix.MNT_DETACH))
}
