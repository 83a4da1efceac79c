package base

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
)

// IsGuest reports whether the arguments are only a guest's number.
func IsGuest(args []string) bool { return len(args) == 1 && protect.CheckGuest(args[0], false) == nil }

// OptionalGuest accepts the arguments [[MIRROR/]GUEST].
func OptionalGuest(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cobra.MaximumNArgs(1)(cmd, args)
	}
	_, guest := SplitGuest(args[0])
	return protect.CheckGuest(guest, false)
}

// GuestNames returns the guests that have points, trash or copies.
func GuestNames(ctx context.Context, client *control.Client, _ *cobra.Command) (guests []string) {
	trash, _ := client.Trash(ctx, "")
	for _, d := range trash {
		guests = append(guests, d.Guest)
	}
	p, _ := client.Protection(ctx, "", "", false)
	for _, v := range p.Volumes {
		for _, g := range v.Guests {
			if g.PointCount > 0 {
				guests = append(guests, g.Guest)
			}
		}
	}
	all, _ := client.Mirrors(ctx)
	for _, m := range all.Mirrors {
		for _, g := range m.Guests {
			guests = append(guests, m.Name+"/"+g.Guest)
		}
	}
	slices.Sort(guests)
	return slices.DeleteFunc(slices.Compact(guests), func(g string) bool { return g == "" })
}

// SplitGuest reads "100" or "office/100".
func SplitGuest(name string) (mirror, guest string) {
	if mirror, guest, found := strings.Cut(name, "/"); found && mirror != "" {
		return mirror, guest
	}
	return "", name
}
