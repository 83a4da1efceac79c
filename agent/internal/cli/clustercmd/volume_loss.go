package clustercmd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/problem"
)

// lossTimeout bounds the search for affected guests. A volume is often deleted because it is down.
const lossTimeout = 10 * time.Second

// lossInOtherVolumes returns a clause that says what else is lost with a volume, or "" if nothing is.
func lossInOtherVolumes(ctx context.Context, client *control.Client, volume string) string {
	ctx, cancel := context.WithTimeout(ctx, lossTimeout)
	defer cancel()
	guests, err := guestsSpanning(ctx, client, volume)
	const clause = ", along with the restore points and mirror copies that use it, including their disks in other volumes"
	switch {
	case err != nil:
		return clause
	case len(guests) == 0:
		return ""
	case len(guests) == 1:
		return clause + " (guest " + guests[0] + ")"
	}
	return clause + " (guests " + problem.NameGuests(guests) + ")"
}

// guestsSpanning returns the guests with a point or a copy in both this volume and another, as [MIRROR/]GUEST.
func guestsSpanning(ctx context.Context, client *control.Client, volume string) (guests []string, err error) {
	spans := func(p control.Point) bool {
		volumes := strings.Split(p.Volumes, ",")
		return len(volumes) > 1 && slices.Contains(volumes, volume)
	}
	collect := func(prefix string, p control.Protection) error {
		for _, v := range p.Volumes {
			if v.Error != "" {
				return errors.New(v.Error)
			}
			for _, g := range slices.Concat(v.Guests, v.Former) {
				if slices.ContainsFunc(g.Points, spans) && !slices.Contains(guests, prefix+g.Guest) {
					guests = append(guests, prefix+g.Guest)
				}
			}
		}
		return nil
	}
	points, err := client.Protection(ctx, "", "", true)
	if err := errors.Join(err, collect("", points)); err != nil {
		return nil, err
	}
	all, err := client.Mirrors(ctx)
	for _, m := range all.Mirrors {
		if m.Error != "" && len(m.Guests) == 0 {
			return nil, errors.New(m.Error)
		}
		for _, g := range m.Guests {
			copies, err := client.Copies(ctx, m.Name, g.Guest)
			if err := errors.Join(err, collect(m.Name+"/", copies)); err != nil {
				return nil, err
			}
		}
	}
	return guests, err
}
