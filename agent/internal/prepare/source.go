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
	// Doubt says why a source that may be named is never recommended.
	Doubt string `json:"doubt,omitempty"`
	// Next tells the admin how to use a disk that is not blank, or its unpartitioned space.
	Next string `json:"next,omitempty"`

	offerBytes      uint64 // what Next makes usable
	usedBytes       uint64 // by others, in a pool
	hasRoot         bool   // the root file system is in its volume group or ZFS pool
	ignoresDiscards bool
	identities      []identity // of all devices below it
}

// Sources lists what this host offers, and the disks that it cannot offer. With an error, the list is incomplete.
func (h Host) Sources(ctx context.Context) ([]Source, error) { return bounded(ctx, h.sources) }

func (h Host) sources(ctx context.Context) (all []Source, _ error) {
	s, err := h.survey(ctx)
	if err != nil {
		return nil, err
	}
	for _, d := range s.devices {
		if d.Type == "loop" || d.Bytes < minBytes || slices.ContainsFunc(d.stack(), func(d *device) bool { return h.attachment(d) == remote }) {
			continue
		}
		if source := s.listed(ctx, d); source.Unusable == "" || d.Type == "disk" {
			all = append(all, source)
		}
	}
	for _, c := range s.shared {
		source := s.judge(c)
		if _, tooSmall := sizeIn(source, 0); tooSmall != nil {
			source.Unusable = cmp.Or(source.Unusable, "it has too little free space")
		}
		all = append(all, source)
	}
	return all, errors.Join(s.lvmErr, s.zfsErr)
}

// deviceSource returns a device as a source. content is why it must not be formatted even if it is usable.
func (s *survey) deviceSource(ctx context.Context, d *device) (_ Source, content error) {
	c := candidate{members: []*device{d}, isBlank: true,
		Name: d.Path, Kind: kindDevice, FreeBytes: d.Bytes, Model: strings.Join(strings.Fields(d.Model+" "+d.Serial), " ")}
	if s.judge(c).Unusable == "" { // nobody else's disk is read
		content = s.checkFormattable(ctx, d)
		c.isBlank = content != nil || isBlank(d)
	}
	source := s.judge(c)
	if !c.isBlank {
		source.Next, source.offerBytes = "if none of its data is needed, run trinas prepare "+d.Path+s.Arguments, d.Bytes
	}
	return source, content
}

// listed returns a device's entry in the list.
func (s *survey) listed(ctx context.Context, d *device) Source {
	source, err := s.deviceSource(ctx, d)
	if r, ok := errors.AsType[*refusal](err); ok {
		if source.Unusable = r.cause; r.offerBytes > 0 && source.Doubt == "" {
			source.Next, source.offerBytes = r.next, r.offerBytes
		}
	} else if err != nil {
		source.Unusable = err.Error()
	}
	return source
}

// Recommend returns the best source that is ready, and a better and larger one that needs the admin's decision first.
// Either may be the zero Source. The data directory belongs on an SSD, because it has the log. After that, a device
// of its own is better than shared space, and then the size decides.
func Recommend(sources []Source, purpose Purpose) (ready, better Source) {
	size := func(s Source) uint64 { return cmp.Or(s.offerBytes, s.FreeBytes) }
	rank := func(s Source) (n int) {
		for _, good := range []bool{s.Name != "", size(s) >= usefulBytes, !s.Rotational || purpose == ForPool, s.Kind == kindDevice} {
			if n *= 2; good {
				n++
			}
		}
		return n
	}
	beats := func(a, b Source) bool {
		return !a.Removable && cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(size(a), size(b))) > 0
	}
	for _, s := range sources {
		if s.Unusable == "" && s.Doubt == "" && beats(s, ready) {
			ready = s
		}
	}
	for _, s := range sources {
		// A blank disk of the same class is no reason to erase another one.
		if s.Next != "" && rank(s) > rank(ready) && size(s) > size(ready) && beats(s, better) {
			better = s
		}
	}
	return ready, better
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
