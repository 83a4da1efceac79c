package space

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file interprets a volume's files by the directory layout of Proxmox VE.

// contentIn names the content of Proxmox's directories; "" for any other directory.
func contentIn(dir string) string {
	switch dir {
	case "dump":
		return "backups"
	case "template/iso":
		return "ISO images"
	case "template/cache":
		return "container templates"
	case "snippets":
		return "snippets"
	case "import":
		return "imports"
	case replica.MirrorDir:
		return "mirror copies"
	}
	return ""
}

// isImage reports whether a file is a disk image.
func isImage(dir, name string) bool {
	switch path.Ext(name) {
	case ".raw", ".qcow2", ".vmdk", ".img":
		return contentIn(dir) == ""
	}
	return false
}

// guestOf returns the number of the guest that owns the image at file, or "".
func guestOf(file string) string {
	parts := strings.SplitN(file, "/", 3)
	if len(parts) < 3 || parts[0] != image.Folder || strings.Trim(parts[1], "0123456789") != "" {
		return ""
	}
	return parts[1]
}

// takeTrash removes the files in the trash from usage, and returns their space.
func takeTrash(usage *volume.Usage) (bytes uint64) {
	usage.Files = slices.DeleteFunc(usage.Files, func(f volume.FileUsage) bool {
		if f.Trashed {
			bytes += f.UniqueBytes
		}
		return f.Trashed
	})
	return bytes
}

// imagesOf returns one image for each file. A qcow2 image has the size of its file so far.
func imagesOf(files []volume.FileUsage) []control.ImageSpace {
	images := make([]control.ImageSpace, len(files))
	for i, f := range files {
		images[i] = control.ImageSpace{
			Path: text.Name(f.Path), Removed: f.Removed, Origin: text.Name(f.Origin), OriginSnapshot: f.OriginSnapshot,
			ImageSizes: control.ImageSizes{SizeBytes: f.Attr.SizeBytes, DataBytes: f.Attr.UsedBytes,
				UniqueBytes: f.UniqueBytes, SharedBytes: f.SharedBytes, Snapshots: f.Snapshots, Points: f.Automatic},
		}
	}
	return images
}

// readHeaders returns the qcow2 images their virtual size and their backing file.
func readHeaders(ctx context.Context, node image.Doer, id volume.ID, files []volume.FileUsage, images []control.ImageSpace) error {
	for i, f := range files {
		if f.Removed {
			continue
		}
		header, err := image.Describe(ctx, node, id, f.Path, f.Attr)
		if err != nil {
			return err
		}
		images[i].SizeBytes = header.SizeBytes
		switch parent := string(header.Parent); {
		case path.IsAbs(parent):
			images[i].Origin, images[i].OriginSnapshot = header.Parent, ""
		case parent != "":
			images[i].Origin, images[i].OriginSnapshot = text.Name(path.Join(path.Dir(f.Path), parent)), ""
		}
		// Proxmox can keep a snapshot as a file of its own, which no guest writes to.
		if header.Format == "qcow2" && strings.HasPrefix(path.Base(f.Path), "snap-") {
			images[i].SizeBytes = 0
		}
	}
	return nil
}

// summarize groups the images by guest, and the other files by content.
func summarize(usage volume.Usage, images []control.ImageSpace) control.VolumeSpace {
	s := control.VolumeSpace{UsedBytes: usage.UsedBytes, SharedBytes: usage.SharedBytes, ReclaimingBytes: usage.GarbageBytes,
		Other: otherContent(usage.Directories), Guests: byGuest(images)}
	for _, c := range s.Other {
		s.OtherBytes += c.UsedBytes
	}
	for _, g := range s.Guests {
		s.UniqueBytes += g.UniqueBytes
		s.ProvisionedBytes = addSizes(s.ProvisionedBytes, g.SizeBytes)
	}
	return s
}

// addSizes does not overflow, whatever size a qcow2 header claims.
func addSizes(a, b uint64) uint64 { return a + min(b, ^a) }

// byGuest returns the guests in numerical order, after the images without a guest.
func byGuest(images []control.ImageSpace) (guests []control.GuestSpace) {
	slices.SortStableFunc(images, func(a, b control.ImageSpace) int { return cmp.Compare(a.Path, b.Path) })
	index := map[string]int{}
	for _, im := range images {
		id := guestOf(string(im.Path))
		if _, known := index[id]; !known {
			index[id], guests = len(guests), append(guests, control.GuestSpace{Guest: id})
		}
		g := &guests[index[id]]
		g.Images = append(g.Images, im)
		g.SizeBytes = addSizes(g.SizeBytes, im.SizeBytes)
		g.DataBytes += im.DataBytes
		g.UniqueBytes += im.UniqueBytes
		g.SharedBytes += im.SharedBytes
		g.Snapshots += im.Snapshots
		g.Points = max(g.Points, im.Points) // a point has all of them
	}
	slices.SortFunc(guests, func(a, b control.GuestSpace) int {
		return cmp.Or(cmp.Compare(len(a.Guest), len(b.Guest)), cmp.Compare(a.Guest, b.Guest))
	})
	return guests
}

// maxContentRows bounds the rows of other content. The smallest directories share the last one.
const maxContentRows = 12

// otherContent has a row for each of Proxmox's directories and each other top-level directory, the
// largest first.
func otherContent(dirs []volume.DirectoryUsage) []control.ContentSpace {
	rest := control.ContentSpace{Content: "other files"}
	rows, index := []control.ContentSpace{}, map[string]int{}
	for _, d := range dirs {
		dir := d.Path
		if contentIn(dir) == "" {
			dir, _, _ = strings.Cut(dir, "/")
		}
		row := &rest
		if dir != "" {
			if _, known := index[dir]; !known {
				index[dir] = len(rows)
				rows = append(rows, control.ContentSpace{Content: cmp.Or(contentIn(dir), rest.Content), Directory: text.Name(dir)})
			}
			row = &rows[index[dir]]
		}
		row.Files, row.UsedBytes = row.Files+d.Files, row.UsedBytes+d.Bytes
	}
	slices.SortStableFunc(rows, func(a, b control.ContentSpace) int { return cmp.Compare(b.UsedBytes, a.UsedBytes) })
	kept := min(len(rows), maxContentRows-1)
	for _, row := range rows[kept:] {
		rest.Files, rest.UsedBytes = rest.Files+row.Files, rest.UsedBytes+row.UsedBytes
	}
	if rows = rows[:kept]; rest.Files > 0 {
		rows = append(rows, rest)
	}
	return rows
}
