package points

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/replica/text"
)

// maxChain bounds the backing files of a qcow2 image.
const maxChain = 64

// blockNode is a disk in the terms of QEMU's -blockdev.
type blockNode map[string]any

// heldPoint is a point whose disks have temporary clones.
type heldPoint struct {
	control.FoundPoint
	client *control.Client
	clones []string // by disk
}

// overlay creates the local image name on top of a file of the point. It takes the writes that replay the
// file systems' journals.
func (p heldPoint) overlay(ctx context.Context, name string, disk control.PointDisk, depth int) error {
	node, err := p.open(ctx, name, disk, depth)
	if err == nil {
		_, err = run(ctx, "qemu-img", "create", "-q", "-f", "qcow2", "-F", node["driver"].(string), "-b", node.String(), name)
	}
	return err
}

// open describes a file over NBD. A backing file gets an overlay of its own, because only a local file's name
// keeps QEMU from opening the path that the image contains (bdrv_open_backing_file).
func (p heldPoint) open(ctx context.Context, overlay string, disk control.PointDisk, depth int) (blockNode, error) {
	file, in := string(disk.Path), p.VolumeOf(disk)
	source := file // a template's disk is not part of its clones' points, and does not change
	if at := slices.IndexFunc(p.Disks, func(d control.PointDisk) bool { return p.isBeside(d, disk) && d.Path == disk.Path }); at >= 0 {
		source, in = p.clones[at], p.VolumeOf(p.Disks[at])
	} else if p.Mirror != "" || !strings.HasPrefix(path.Base(file), "base-") || !fs.ValidPath(file) {
		return nil, fmt.Errorf("its backing file %s is not part of the point", file)
	}
	at, err := p.client.Disk(ctx, in, source)
	if err != nil {
		return nil, err
	}
	nbd := blockNode{"driver": "nbd", "export": at.Export, "server": blockNode{"type": "unix", "path": at.Socket}}
	switch path.Ext(file) {
	case ".vmdk":
		return nil, errors.New("a vmdk image can name files of the host: use trinas image export --at")
	case ".qcow2":
	default:
		return blockNode{"driver": "raw", "file": nbd}, nil
	}
	node := blockNode{"driver": "qcow2", "file": nbd, "backing": nil}
	backing, err := backingOf(ctx, node)
	switch {
	case err != nil || backing == "":
	case depth == maxChain:
		err = errors.New("its backing files form a loop")
	default:
		below := overlay + "_"
		node["backing"] = blockNode{"driver": "qcow2", "file": blockNode{"driver": "file", "filename": below}}
		disk.Path = text.Name(path.Join(path.Dir(file), backing))
		err = p.overlay(ctx, below, disk, depth+1)
	}
	return node, err
}

// isBeside reports whether two files were in one volume when the point was taken.
func (p heldPoint) isBeside(a, b control.PointDisk) bool {
	return a.SourceVolume == b.SourceVolume && (p.Mirror != "" || a.Volume == b.Volume)
}

func (n blockNode) String() string {
	raw, _ := json.Marshal(n) // it has only strings
	return "json:" + string(raw)
}

func backingOf(ctx context.Context, qcow2 blockNode) (string, error) {
	out, err := run(ctx, "qemu-img", "info", "--output=json", qcow2.String())
	if err != nil {
		return "", err
	}
	var info struct {
		Backing  string `json:"backing-filename"`
		Specific struct {
			Data struct {
				DataFile string `json:"data-file"`
			} `json:"data"`
		} `json:"format-specific"`
	}
	if err := json.Unmarshal([]byte(out), &info); err != nil {
		return "", fmt.Errorf("qemu-img info: %w", err)
	}
	if info.Specific.Data.DataFile != "" {
		return "", errors.New("it keeps its data in a file of the host, which no point has")
	}
	return info.Backing, nil
}

var unsafeInName = regexp.MustCompile(`[^\w.+-]`)

// overlays creates one for each of the guest's disks, and returns the disks' names. It lists the disks
// that get none in contents.
func (p heldPoint) overlays(ctx context.Context, dir string, contents *Contents) (names []string, err error) {
	for _, d := range p.Disks {
		if d.Backing {
			continue
		}
		name := cmp.Or(d.Key, strings.TrimSuffix(path.Base(string(d.Path)), path.Ext(string(d.Path))))
		name = unsafeInName.ReplaceAllString(name, "_")
		if isFirmwareState(d.Key) {
			contents.noFiles(name, "", "state of the firmware")
		} else if err := p.overlay(ctx, overlayFile(dir, len(names)), d, 0); ctx.Err() != nil {
			return nil, context.Cause(ctx)
		} else if err != nil {
			contents.notShown(name, "", fmt.Sprintf("open %s: %v", d.Path, err))
		} else {
			names = append(names, name)
		}
	}
	return names, nil
}

func isFirmwareState(key string) bool {
	return strings.HasPrefix(key, "efidisk") || strings.HasPrefix(key, "tpmstate")
}

// listAbsent lists the guest's disks that are not part of the point.
func listAbsent(disks []control.AbsentDisk, contents *Contents) {
	for _, d := range disks {
		switch {
		case isFirmwareState(d.Key):
			contents.noFiles(d.Key, "", "state of the firmware")
		case d.Excluded:
			contents.noFiles(d.Key, "", fmt.Sprintf("%s is excluded by a tag, and is not part of the point", d.Source))
		case d.NoBackup:
			contents.noFiles(d.Key, "", fmt.Sprintf("%s has backup=0, and is not part of the point", d.Source))
		default:
			contents.notShown(d.Key, "", fmt.Sprintf("%s is not part of the point", d.Source))
		}
	}
}

func overlayFile(dir string, disk int) string {
	return filepath.Join(dir, fmt.Sprintf("disk%d.qcow2", disk))
}
