package prepare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"trinas/replica/text"
)

// This file examines what a device holds, and finds the admin's next step for one that is not blank.

// signature is an entry of wipefs: a file system, a partition table, or the label of a RAID, LVM or ZFS.
type signature struct{ Type, Label, UUID string }

func (s signature) isOurs() bool {
	return strings.HasPrefix(s.Label, "trinas") && plainName.MatchString(s.Label) && slices.Contains([]string{"ext4", "xfs", "btrfs"}, s.Type)
}

func (h Host) signatures(ctx context.Context, path string) ([]signature, error) {
	var found struct{ Signatures []signature }
	err := h.query(ctx, &found, "wipefs", "--no-act", "--json", "--output", "TYPE,LABEL,UUID", path)
	return found.Signatures, err
}

// refusal says why a device is not formatted.
type refusal struct {
	cause, next string
	offerBytes  uint64 // the space that next makes usable, if any
}

func (r *refusal) Error() string { return r.cause + ": " + r.next }

func refuse(format string, args ...any) *refusal {
	return &refusal{cause: fmt.Sprintf(format, args...), next: "choose another source"}
}

// linuxPartTypes are the partition types for a Linux file system. Other types stand for a use, even without a
// signature.
var linuxPartTypes = []string{"", "0x83", "0fc63daf-8483-4772-8e79-3d69d8477de4"}

// checkFormattable returns why a disk or a partition must not be formatted, although it is this host's.
func (s *survey) checkFormattable(ctx context.Context, d *device) error {
	switch {
	case d.Type == "lvm":
		return &refusal{cause: "it is a logical volume", next: "name its volume group or its thin pool, to get a new one"}
	case !slices.Contains(linuxPartTypes, d.PartType):
		return refuse("its partition type is %s, and not that of a Linux file system", d.PartType)
	case d.Type == "part" && d.parents[0].Content != "":
		return refuse("its disk has the signature %s", d.parents[0].Content)
	case len(d.Children) > 0:
		return s.refuseContainer(ctx, d)
	}
	if err := checkIdle(d); err != nil {
		return err
	}
	return s.checkUnsigned(ctx, d)
}

const resumeAdvice = "if it holds a node of trinas, mount it and run trinas node resume"

func (s *survey) checkUnsigned(ctx context.Context, d *device) error {
	found, err := s.signatures(ctx, d.Path)
	if err != nil || len(found) == 0 {
		return err
	}
	r := refuse("it has the signature %s", found[0].Type)
	switch own := slices.IndexFunc(found, signature.isOurs); {
	case own >= 0 && len(found) == 1:
		return &refusal{"it has the file system " + found[0].Label, fmt.Sprintf(
			"to mount that, run trinas prepare %s --dir /srv/%s; after a reinstallation, trinas node resume comes next", d.Path, found[0].Label), d.Bytes}
	case own >= 0:
		label := found[own].Label
		r.cause = fmt.Sprintf("it has both the file system %s and the signature %s", label, slices.Delete(found, own, own+1)[0].Type)
		r.next = `erasing either can destroy data; see "A former ZFS disk" in trinas-filesystems(7)`
	default:
		if erase := s.eraseAdvice(d); erase != "" {
			r.next, r.offerBytes = resumeAdvice+"; "+erase, d.Bytes
		}
	}
	return r
}

// refuseContainer is for a device with partitions or volumes.
func (s *survey) refuseContainer(ctx context.Context, d *device) error {
	r := refuse("it contains %s", d.Children[0].Path)
	if erase := s.eraseAdvice(d); erase != "" {
		for _, part := range d.tree() {
			if found, err := s.signatures(ctx, part.Path); err != nil || slices.ContainsFunc(found, signature.isOurs) {
				return cmp.Or(err, error(&refusal{cause: part.Path + " has a file system of trinas", next: resumeAdvice}))
			}
		}
		r.next, r.offerBytes = erase, d.Bytes
		return r
	}
	var end uint64
	for _, part := range d.Children {
		end = max(end, s.startBytes(part)+part.Bytes)
	}
	found, err := s.signatures(ctx, d.Path)
	if end+minBytes < d.Bytes && slices.ContainsFunc(found, func(s signature) bool { return s.Type == "gpt" }) {
		r.cause += fmt.Sprintf(", and %s without a partition", text.Bytes(d.Bytes-end))
		r.offerBytes, r.next = d.Bytes-end, fmt.Sprintf("to use that space, run echo %dMiB,,L | sfdisk --append --no-reread --no-tell-kernel %s "+
			"&& partx --update %[2]s, and then trinas prepare%s", (end+1<<20-1)>>20, d.Path, s.Arguments)
	}
	return errors.Join(r, err)
}

// eraseAdvice returns how to erase a device, or "" if something uses a part of it.
func (s *survey) eraseAdvice(d *device) string {
	var commands, paths []string
	tree := d.tree()
	for _, c := range s.shared {
		if !slices.ContainsFunc(c.members, func(m *device) bool { return slices.Contains(tree, m) }) {
			continue
		}
		spansOthers := slices.ContainsFunc(c.members, func(m *device) bool { return !slices.Contains(tree, m) })
		if c.Kind == kindZFS || c.isOwn || c.Kind == kindGroup && (spansOthers || s.judge(c).Unusable != "") {
			return ""
		}
		if c.Kind == kindGroup {
			commands = append(commands, "vgchange --activate n "+c.Name)
		}
	}
	for _, part := range tree {
		switch {
		case s.otherUser(part) != "" || len(part.Children) == 0 && checkIdle(part) != nil:
			return ""
		case part == d || part.Type == "part":
			paths = append(paths, part.Path)
		case part.Type != "lvm" || len(commands) == 0:
			return ""
		}
	}
	return fmt.Sprintf("if none of its data is needed, erase it with %s, and then run trinas prepare %s",
		strings.Join(append(commands, "wipefs --all "+strings.Join(paths, " ")), " && "), d.Path+s.Arguments)
}

// checkIdle returns an error if the kernel uses a device, or if it cannot be read.
func checkIdle(d *device) error {
	switch {
	case d.ReadOnly:
		return refuse("it is read-only")
	case d.isMounted():
		return &refusal{cause: "it is in use as " + d.MountPoint, next: "choose another source; if it holds a node of trinas, run trinas node resume"}
	}
	// O_EXCL also finds mounts in other namespaces, and lazily unmounted ones (open(2)).
	f, err := os.OpenFile(d.Path, os.O_RDONLY|syscall.O_EXCL, 0)
	if errors.Is(err, syscall.EBUSY) {
		return refuse("the kernel uses it")
	}
	if err == nil {
		defer f.Close()
		_, err = io.CopyN(io.Discard, f, int64(min(edgeBytes, d.Bytes))) // wipefs reports no signature where it cannot read
	}
	if err != nil {
		return &refusal{cause: fmt.Sprintf("it cannot be read (%v)", err), next: "see journalctl -k"}
	}
	return nil
}

// edgeBytes at each end of a device cover the labels of partition tables, RAID, LVM and ZFS.
const edgeBytes = 1 << 20

// isBlank samples a device at both ends and in between. Erased flash reads as zeros or as ones.
func isBlank(d *device) bool {
	f, err := os.Open(d.Path)
	if err != nil {
		return false
	}
	defer f.Close()
	const intervals, sampleBytes = 64, 64 << 10
	buffer := make([]byte, edgeBytes)
	for i := range int64(intervals + 1) {
		sample := buffer
		if i%intervals != 0 {
			sample = buffer[:sampleBytes]
		}
		_, err := f.ReadAt(sample, (int64(d.Bytes)-edgeBytes)*i/intervals)
		if err != nil || sample[0] != 0 && sample[0] != 0xff || bytes.Count(sample, sample[:1]) != len(sample) {
			return false
		}
	}
	return true
}

// eraseEdges removes the labels of a former ZFS pool. wipefs 2.38 and mkfs.ext4 leave those at the end. util-linux 2.41
// then finds two file systems, and udev creates no link for the UUID.
func eraseEdges(d *device) error {
	f, err := os.OpenFile(d.Path, os.O_WRONLY|syscall.O_EXCL, 0)
	if err != nil {
		return err
	}
	zeros := make([]byte, edgeBytes)
	_, endErr := f.WriteAt(zeros, int64(d.Bytes)-edgeBytes)
	_, startErr := f.WriteAt(zeros, 0)
	return errors.Join(endErr, startErr, f.Sync(), f.Close())
}
