package drive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/nfsgw/nbd"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// conn is a client's connection, and what that sees of the volumes (nbd.Backend).
type conn struct {
	*nbd.Conn
	server *Server
	end    context.CancelFunc
	since  time.Time
	peer   Process

	// Guarded by server.mu.
	asked   string    // the export that it asked for last; "": for nothing yet
	opening time.Time // since when it waits for that export; zero if it does not
	stopped bool      // by Reopen
}

// ask notes what a client asks for.
func (c *conn) ask(name string) {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.asked = name
}

func (c *conn) name() string {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.asked
}

// Exports lists the images that are active on this node, as its replicas know them.
func (c *conn) Exports(context.Context) ([]string, error) {
	c.ask("(list)")
	node := c.server.node
	var names []string
	for _, v := range node.Exports() {
		images, _ := node.Images(v.Name) // without a replica here nobody can list them
		for _, i := range images {
			if slices.Contains(i.Writers, node.Name()) {
				names = append(names, Name(v.Name, i.Path))
			}
		}
	}
	return names, nil
}

// Info tells what Open would.
func (c *conn) Info(ctx context.Context, name string) (nbd.Info, error) {
	defer c.beginOpen(name)()
	f, err := c.server.find(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	r, err := c.server.rightTo(ctx, &f)
	if err != nil || r != unknown {
		return f.info(r == readOnly), err
	}
	d, err := c.openDisk(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	return d.info(!d.writable), d.close(true)
}

// Open opens an image, for writing where it is active on this node.
func (c *conn) Open(ctx context.Context, name string) (nbd.Export, nbd.Info, error) {
	defer c.beginOpen(name)()
	d, err := c.openDisk(ctx, name)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	info := d.info(!d.writable)
	if d.cache == nil {
		return d, info, nil
	}
	cached, err := d.cache.Connect(ctx, d)
	if err != nil {
		return nil, nbd.Info{}, errors.Join(err, d.Close())
	}
	info.MultiConn = false
	return cachedDisk{cached, d}, info, nil
}

func (c *conn) openDisk(ctx context.Context, name string) (*disk, error) {
	f, err := c.server.find(ctx, name)
	if err != nil {
		return nil, err
	}
	d := &disk{server: c.server, conn: c, image: c.server.hold(f.imageID), found: f, closed: make(chan struct{})}
	if err := d.open(ctx); err != nil {
		c.server.release(d.image)
		return nil, err
	}
	return d, nil
}

// imageID names an image for as long as there is one.
type imageID struct {
	vol  volume.ID
	file volume.FileID
}

// image is what the connections to an image share.
type image struct {
	id      imageID
	opening chan struct{} // who has put something in attaches itself

	// Guarded by Server.mu.
	users int // connections that open it or have it open
	disks map[*disk]struct{}
}

// lock waits for the right to attach a connection.
func (i *image) lock(ctx context.Context) error {
	select {
	case i.opening <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (i *image) unlock() { <-i.opening }

// hold returns an image, which stays the same one until all who hold it have released it.
func (s *Server) hold(id imageID) *image {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.images[id]
	if i == nil {
		i = &image{id: id, opening: make(chan struct{}, 1), disks: map[*disk]struct{}{}}
		s.images[id] = i
	}
	i.users++
	return i
}

func (s *Server) release(i *image) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i.users--; i.users == 0 {
		delete(s.images, i.id)
	}
}

// found is a file that an export's name stands for.
type found struct {
	imageID
	gen          uint32
	name         string // the export's
	volume, path string
	size         int64
	writeBack    bool   // the name asks for a write cache
	token        string // of CachedName
}

// Name is the export's name of the image at path from a volume's root.
func Name(volumeName, path string) string {
	b, err := text.Name(strings.Join(volume.SplitPath(path), "/")).MarshalText()
	if err != nil { // it cannot fail
		return volumeName + "/" + path
	}
	return volumeName + "/" + string(b)
}

// find looks an export up. It waits while the volume has no primary.
func (s *Server) find(ctx context.Context, name string) (found, error) {
	refuse := func(format string, a ...any) (found, error) {
		return found{}, fmt.Errorf("%w as %s: %s", nbd.ErrNoExport, name, fmt.Sprintf(format, a...))
	}
	plain, token, writeBack := splitCachedName(name)
	vol, path, _ := strings.Cut(plain, "/")
	names := volume.SplitPath(string(text.ParseName(path)))
	exports := s.node.Exports()
	at := slices.IndexFunc(exports, func(e Export) bool { return e.Name == vol })
	switch {
	case len(names) == 0:
		return refuse("the name has to be VOLUME/PATH of an image")
	case at < 0:
		return refuse("there is no such volume")
	}
	f := found{name: name, volume: vol, path: strings.Join(names, "/"), writeBack: writeBack, token: token}
	f.vol = exports[at].ID
	file, err := volume.ClientOf(s.node.Do, f.vol).Find(ctx, f.path)
	switch {
	case err != nil:
		return found{}, fmt.Errorf("look up %s: %w", name, err)
	case file.File == 0:
		return refuse("there is no such file")
	case file.Type != volume.Regular:
		return refuse("it is no image")
	}
	f.file, f.gen, f.size = file.File, file.Gen, int64(file.SizeBytes)
	return f, nil
}

// sectorBytes is what disks count in.
const sectorBytes = 512

// info describes the disk. If the file ends within a sector the disk has all of that sector, as QEMU
// assumes: the rest reads as zeros, and writing it makes the file longer.
func (f *found) info(readOnly bool) nbd.Info {
	size := (f.size + sectorBytes - 1) / sectorBytes * sectorBytes
	info := nbd.Info{Size: size, ReadOnly: readOnly, MultiConn: !f.writeBack, MinBlock: sectorBytes, PreferredBlock: 4096, MaxPayload: volume.MaxIOBytes}
	if size != f.size {
		info.MinBlock = 1 // for clients that want to end at the file's last byte
	}
	return info
}
