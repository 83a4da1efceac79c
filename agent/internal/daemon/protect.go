package daemon

import (
	"time"

	"trinas/agent/control"
	"trinas/agent/metrics"
)

// Protector returns the service for the trash and restore points, or the same errors as Cluster.
func (d *daemon) Protector() (control.Protector, error) {
	s, err := d.currentServices()
	if err != nil {
		return nil, err
	}
	return s.protection, nil
}

// guestPoints describes the scheduled guests in the volumes that this node leads.
func (d *daemon) guestPoints() (out []metrics.GuestPoints) {
	s, err := d.currentServices()
	if err != nil {
		return nil
	}
	for _, v := range s.protection.Led() {
		for _, g := range v.Guests {
			if g.Schedule != nil {
				out = append(out, metrics.GuestPoints{Volume: v.Volume, Guest: g.Guest, Newest: g.NewestPoint, Count: g.PointCount,
					Every: time.Duration(g.Schedule.EverySec) * time.Second})
			}
		}
	}
	return out
}
