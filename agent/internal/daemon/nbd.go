package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/nfsgw/drive"
	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
)

// listenNBD opens nbd.socket, through which QEMU reaches the guests' disks, unless systemd has passed it in.
// If that fails, the agent runs without NBD, and guests use the files over NFS.
func (d *daemon) listenNBD() {
	path := d.config.NBD.Socket
	if path == "" {
		return
	}
	for _, l := range d.nbd {
		if l.Addr().String() == path {
			d.diskPath = path
			return
		}
	}
	l, err := listenAt("nbd.socket", path)
	if err != nil {
		d.log.Warn("guests' disks are not served over NBD", "event", "nbd-missing", "cause", err)
		return
	}
	d.nbd, d.diskPath = append(d.nbd, l), path
}

// newDisks creates the NBD server, which serveNBD starts. Its reads and writes are counted together with
// those of NFS.
func (d *daemon) newDisks(node *replica.Node) *drive.Server {
	return drive.New(node, drive.Options{
		ShouldSplit: node.ShouldSplit,
		NBD: nbd.Options{
			MaxTotalBytes: d.config.Memory.Share(8, 128*config.MiB), MaxBytes: d.config.Memory.Share(16, 32*config.MiB),
		},
		Count: func(vol volume.ID, file volume.FileID, write bool, bytes int, took time.Duration) {
			d.gateway.CountFile(vol, file, write, bytes, took)
		},
		HoldersFile: d.holdersFile(),
		CacheBytes:  d.config.Memory.Share(4, 128*config.MiB),
		Log:         d.log.With("node", node.Name()),
	})
}

// serveNBD begins to serve the NBD sockets. The gateway is already serving.
func (d *daemon) serveNBD(disks *drive.Server) {
	for _, l := range d.nbd {
		disks.Serve(l)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.nbd) > 0 {
		d.servingDisks, d.nbd = disks, nil
	}
}

// stopGuests takes no more requests, by NFS and NBD, and waits for those in flight.
func (d *daemon) stopGuests(ctx context.Context) error {
	if s, err := d.currentServices(); err == nil {
		s.guarded.DropDeferred()
	}
	var stopping sync.WaitGroup
	defer stopping.Wait()
	stopping.Go(func() { d.stopNBD(ctx) })
	return d.stopNFS(ctx)
}

func (d *daemon) stopNBD(ctx context.Context) {
	disks := d.currentDisks()
	if disks == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := disks.Shutdown(ctx); isOverdue(err) {
		d.log.Warn("requests in flight were dropped: QEMU sends them again", "event", "requests-dropped", "cause", err)
	}
}

func (d *daemon) currentDisks() *drive.Server {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.servingDisks
}

// diskStats returns the NBD server's statistics, or nil if it does not serve.
func (d *daemon) diskStats() *drive.Stats {
	if disks := d.currentDisks(); disks != nil {
		return new(disks.Stats())
	}
	return nil
}

// stateWait is how long Disk waits to learn where an image is active. It is shorter than the storage plugin's
// timeout.
const stateWait = 3 * time.Second

// Disk describes how QEMU reaches an image over NBD, even if the image does not exist.
func (d *daemon) Disk(ctx context.Context, volume, path string) (control.Disk, error) {
	none := func(why any) (control.Disk, error) {
		return control.Disk{}, fmt.Errorf("%w: %v", control.ErrNoDisks, why)
	}
	node := d.currentNode()
	switch {
	case node == nil:
		return control.Disk{}, d.whyNoNode()
	case d.config.NBD.Socket == "":
		return none("nbd.socket is empty in trinas.toml")
	case d.diskPath == "":
		return none("this agent has no socket for them, see nbd-missing in trinas events")
	}
	exports := node.Exports()
	at := slices.IndexFunc(exports, func(e replica.Export) bool { return e.Name == volume })
	if at < 0 {
		return control.Disk{}, fmt.Errorf("volume %q: %w (see trinas volume list)", volume, replica.ErrNoVolume)
	}
	switch err := node.RequireNBD(ctx, exports[at].ID); {
	case errors.Is(err, replica.ErrNoVolume) || ctx.Err() != nil:
		return control.Disk{}, err
	case err != nil:
		return none(err)
	}
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	state, err := node.ImageState(ctx, volume, path) // after an error, the NBD connection reports the cause
	inactive := err == nil && !state.Stale && !slices.Contains(state.Writers, node.Name())
	export := drive.Name(volume, path)
	return control.Disk{Socket: d.diskPath, Export: export, WriteBackExport: drive.WriteBackPrefix + export,
		DeviceExport: drive.CachedName(export), Inactive: inactive}, nil
}

// Reopen closes the connections to an image.
func (d *daemon) Reopen(ctx context.Context, volume, path string) (control.Reopened, error) {
	disks := d.currentDisks()
	if disks == nil {
		return control.Reopened{}, nil
	}
	closed, err := disks.Reopen(ctx, drive.Name(volume, path))
	if errors.Is(err, nbd.ErrNoExport) {
		err = fmt.Errorf("%w: %w", replica.ErrNoImage, err)
	}
	return control.Reopened{Closed: closed}, err
}
