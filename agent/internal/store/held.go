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
func WithoutHeld[Point any](ctx context.Context, v Volume, expired []Point, id func(Point) string) ([]Point, error) {
	if len(expired) == 0 {
		return nil, nil
	}
	temps, err := v.List(ctx, TempDir)
	return slices.DeleteFunc(expired, func(p Point) bool {
		return slices.ContainsFunc(temps, func(f File) bool { return strings.HasPrefix(f.Name, HeldPrefix(id(p))) })
	}), err
}
