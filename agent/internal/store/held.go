package store

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
)

// TempDir holds the temporary files, in a volume's root (package files).
const TempDir = ".trinas-tmp"

// HeldPrefix begins the names of the temporary clones of a point or a copy.
func HeldPrefix(id string) string { return fmt.Sprintf("point-%08x", crc32.ChecksumIEEE([]byte(id))) }

// WithoutHeld returns those of some expired points that are not mounted or being exported.
func WithoutHeld[Point any](ctx context.Context, expired []Point, disksOf func(Point) []Snapshot) ([]Point, error) {
	var disks []Snapshot
	for _, p := range expired {
		disks = append(disks, disksOf(p)...)
	}
	var temps []File
	for _, v := range VolumesOf(disks) {
		files, err := v.List(ctx, TempDir)
		if err != nil {
			return nil, err
		}
		temps = append(temps, files...)
	}
	return slices.DeleteFunc(expired, func(p Point) bool {
		return slices.ContainsFunc(temps, func(f File) bool { return strings.HasPrefix(f.Name, HeldPrefix(disksOf(p)[0].Name)) })
	}), nil
}
