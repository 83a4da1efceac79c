package prepare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/text"
)

// This file lists the places that can hold a new file system, and chooses among them.

// The kinds of a Source.
const (
	kindDevice = "device"
	kindGroup  = "volume-group"
	kindThin   = "thin-pool"
	kindZFS    = "zfs-pool"
)

const (
	minBytes = 4 << 30 // the smallest log, the reserve, and some data
	// usefulBytes is more than Proxmox's installer leaves unallocated. A smaller source is the last choice.
	usefulBytes = 32 << 30
	// defaultPercent is the share of a volume group's or a pool's free space that is taken without a size.
	defaultPercent = 80
)

// Source is a device, a volume group, a thin pool or a ZFS pool.
type Source struct {
	Name       string `json:"name"` // for Request.Source
	Kind       string `json:"kind"`
	FreeBytes  uint64 `json:"free_bytes"` // of a device: its size
	Rotational bool   `json:"rotational"`
	Removable  bool   `json:"removable"`
	Model      string `json:"model,omitempty"`    // with the serial number
	Unusable   string `json:"unusable,omitempty"` // the reason

	ignoresDiscards bool
}

// storedOn gives a source the worst properties of its devices.
func (s *Source) storedOn(d device) {
	s.Rotational, s.Removable = s.Rotational || d.Rotational, s.Removable || d.Removable
	if !d.local {
		s.Unusable = "it is not on a local disk, so a guest or another host may use it"
	}
}

// Sources lists what this host offers, and the disks that it cannot offer. With an error, the list is incomplete.
func (h Host) Sources(ctx context.Context) ([]Source, error) { return bounded(ctx, h.sources) }

func (h Host) sources(ctx context.Context) ([]Source, error) {
	devices, err := h.devices(ctx)
	if err != nil {
		return nil, err
	}
	var all []Source
	for _, d := range devices {
		if !d.local || d.Type == "loop" || d.Bytes < minBytes {
			continue
		}
		s := d.source()
		if err := h.checkBlank(ctx, d); err != nil {
			s.Unusable, _, _ = strings.Cut(err.Error(), ": ") // Plan gives the advice too
		}
		if s.Unusable == "" || d.Type == "disk" {
			all = append(all, s)
		}
	}
	shared, err := h.sharedSources(ctx, devices)
	for _, s := range shared {
		if _, tooSmall := sizeIn(s, 0); tooSmall != nil {
			s.Unusable = cmp.Or(s.Unusable, "it has too little free space")
		}
		all = append(all, s)
	}
	return all, err
}

// zfsPrefix marks a ZFS pool that has the name of a volume group. LVM allows no colon.
const zfsPrefix = "zfs:"

// sharedSources lists those of which trinas takes only a part.
func (h Host) sharedSources(ctx context.Context, devices []device) ([]Source, error) {
	all, lvmErr := h.lvmSources(ctx, devices)
	pools, zfsErr := h.zfsSources(ctx, devices)
	for _, p := range pools {
		if slices.ContainsFunc(all, func(s Source) bool { return s.Name == p.Name }) {
			p.Name = zfsPrefix + p.Name
		}
		all = append(all, p)
	}
	return all, errors.Join(lvmErr, zfsErr)
}

// Recommend returns the name of the best source, or "". The data directory belongs on an SSD, because it has the
// log. After that, a device of its own is better than shared space, and then the size decides.
func Recommend(sources []Source, purpose Purpose) string {
	rank := func(s Source) (n int) {
		for _, good := range []bool{s.FreeBytes >= usefulBytes, !s.Rotational || purpose == ForPool, s.Kind == kindDevice} {
			if n *= 2; good {
				n++
			}
		}
		return n
	}
	sources = slices.DeleteFunc(slices.Clone(sources), func(s Source) bool { return s.Unusable != "" || s.Removable })
	if len(sources) == 0 {
		return ""
	}
	return slices.MaxFunc(sources, func(a, b Source) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.FreeBytes, b.FreeBytes))
	}).Name
}

// sizeIn returns how much to take of a source, in whole MiB. It never overcommits a thin pool.
func sizeIn(s Source, requestedBytes uint64) (uint64, error) {
	size := cmp.Or(requestedBytes, defaultShare(s)) >> 20 << 20
	switch {
	case size > s.FreeBytes:
		return 0, fmt.Errorf("it has only %s free: choose a smaller --size", text.Bytes(s.FreeBytes))
	case size < minBytes:
		return 0, fmt.Errorf("%s of its %s of free space is too little: take at least %s with --size, or choose another source",
			text.Bytes(size), text.Bytes(s.FreeBytes), text.Bytes(minBytes))
	}
	return size, nil
}

func defaultShare(s Source) uint64 { return (s.FreeBytes / 100 * defaultPercent) >> 30 << 30 }

// sizeArgument writes a size for LVM and ZFS.
func sizeArgument(bytes uint64) string {
	if bytes%(1<<30) == 0 {
		return fmt.Sprintf("%dG", bytes>>30)
	}
	return fmt.Sprintf("%dM", (bytes+1<<20-1)>>20)
}
