package daemon

import (
	"cmp"
	"context"
	"time"

	"trinas/agent/internal/setup"
	"trinas/agent/pve"
	"trinas/replica"
)

// addressEvery is how often the agent checks whether this host still has the address that the other nodes
// know.
const addressEvery = 10 * time.Second

// keepLinks gives the node its fallback addresses, and the order in which nodes win a split. Both may come
// from corosync.conf.
func (d *daemon) keepLinks(ctx context.Context, node *replica.Node) {
	advertise := func(corosync pve.Corosync) {
		var order []string
		for _, n := range corosync.Nodes {
			order = append(order, n.Name)
		}
		node.SetSplitOrder(order)
		own := corosync.Node(cmp.Or(corosync.Node(pve.HostName()).Name, node.Name()))
		if err := node.AdvertiseFallbacks(d.config.FallbackAddresses(node.Address(), own.Addresses)); err != nil {
			d.log.Debug("fallback addresses are not advertised", "err", err) // Validate has checked them
		}
	}
	d.background.Go(func() {
		tick := time.NewTicker(addressEvery)
		defer tick.Stop()
		var corosync pve.Corosync // the last readable version, because the cluster file system may be down just when it is needed
		for {
			if d.config.PVE.Dir != "" {
				if read, err := d.proxmox().Corosync(); err == nil {
					corosync = read
				}
			}
			advertise(corosync)
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	})
}

// keepAddress has the node advertise its address, which may have changed since its last run, or may change
// during this one.
func (d *daemon) keepAddress(ctx context.Context, node *replica.Node) {
	d.background.Go(func() {
		tick := time.NewTicker(addressEvery)
		defer tick.Stop()
		cfg := setup.WithSubnet(d.config, node.Subnet())
		said := ""
		for {
			address, err := cfg.CurrentAddress(node.Address())
			if err == nil {
				err = node.Advertise(address)
			}
			if text := errorText(err); text != said {
				if said = text; err != nil {
					d.log.Warn("cannot announce this node's address to the others", "event", "address-unknown", "address", node.Address(), "cause", err)
				}
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	})
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// locateNodes returns a function that reads the nodes' addresses from Proxmox.
func locateNodes(dir pve.Dir) func(context.Context) map[string]string {
	return func(context.Context) map[string]string {
		if !dir.Present() {
			return nil
		}
		q, err := dir.Quorum()
		if err != nil {
			return nil // the caller tries again
		}
		return q.Addresses
	}
}
