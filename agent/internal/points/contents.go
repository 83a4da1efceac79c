package points

import (
	"fmt"
	"slices"
	"strings"
)

// Contents accounts for every disk, partition and volume of a point.
type Contents struct {
	// FileSystems has everything that holds files or may hold some, whether it is shown or not.
	FileSystems []FileSystem `json:"file_systems"`
	// Others has the rest, such as swap space, and a disk that consists of partitions.
	Others []OtherDevice `json:"others,omitempty"`
}

// FileSystem is one that a guest's disks have, or a device that may have one.
type FileSystem struct {
	Name    string `json:"name"`              // of its directory, such as "scsi0-part1" or "vg0-root"
	Type    string `json:"type"`              // as blkid calls it, or "" if that is unknown
	Error   string `json:"error,omitempty"`   // why it is not shown
	Warning string `json:"warning,omitempty"` // why some of its files may be missing, although it is shown
	Note    string `json:"note,omitempty"`
}

// Shown reports whether the mount has its directory.
func (fs FileSystem) Shown() bool { return fs.Error == "" }

// OtherDevice is a disk, partition or volume that has no files of its own in the point.
type OtherDevice struct {
	Name string `json:"name"`
	Type string `json:"type,omitempty"`
	Note string `json:"note"` // what it is used for
}

func (c *Contents) notShown(name, kind, reason string) {
	c.FileSystems = append(c.FileSystems, FileSystem{Name: name, Type: kind, Error: reason})
}

func (c *Contents) noFiles(name, kind, note string) {
	c.Others = append(c.Others, OtherDevice{name, kind, note})
}

func (c *Contents) complete() bool {
	return !slices.ContainsFunc(c.FileSystems, func(fs FileSystem) bool { return !fs.Shown() || fs.Warning != "" })
}

// freeName returns name, with a number if a directory has that name already. The volume c of the group a-b
// and the volume b-c of the group a are an example.
func (c *Contents) freeName(name string) string {
	free := name
	for n := 2; slices.ContainsFunc(c.FileSystems, func(fs FileSystem) bool { return fs.Name == free }); n++ {
		free = fmt.Sprintf("%s-%d", name, n)
	}
	return free
}

// nothingShown is the error for a point without one directory to show.
func (c *Contents) nothingShown(point string) error {
	var reasons []string
	for _, fs := range c.FileSystems {
		reasons = append(reasons, fmt.Sprintf("%s (%s)", fs.Name, fs.Error))
	}
	for _, d := range c.Others {
		reasons = append(reasons, fmt.Sprintf("%s (%s)", d.Name, d.Note))
	}
	return fmt.Errorf("no file system of %s can be shown: %s: get its disks with trinas image export --at", point, strings.Join(reasons, ", "))
}
