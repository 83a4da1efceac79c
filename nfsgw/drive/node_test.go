package drive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"trinas/nfsgw/nbd"
	"trinas/replica"
	replicadisk "trinas/replica/disk"
	"trinas/replica/volume"
)

// shared is a volume by itself, which several nodes use.
type shared struct {
	t     testing.TB
	mu    sync.Mutex
	v     *volume.Volume
	index uint64
}

func newShared(t testing.TB) *shared {
	fsys := replicadisk.NewMem(1).FS()
	if err := volume.Make(fsys, volume.Info{ID: 7, Name: "vms"}, nil); err != nil {
		t.Fatal(err)
	}
	v, err := volume.Open(fsys, volume.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { v.Close() })
	return &shared{t: t, v: v, index: 1}
}

// node is one of the nodes that use it.
type node struct {
	*shared
	number uint16
	blind  bool // it has no replica

	// before is asked before an operation is carried out; its error is Do's. nil: nothing is asked.
	before func(ctx context.Context, op *volume.Op) error
}

func (n *node) Name() string      { return fmt.Sprint("n", n.number) }
func (n *node) Exports() []Export { return []Export{{ID: 7, Name: "vms"}} }

func (n *node) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) (err error) {
	if vol != 7 {
		return replica.ErrNoVolume
	}
	op.Node = n.number
	if n.before != nil {
		if err := n.before(ctx, op); err != nil {
			return err
		}
	}
	if !op.Kind.Mutates() {
		*res, err = n.v.Query(op)
		return err
	}
	b, err := op.Encode(nil)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index++
	*res, err = n.v.Apply(n.index, 1, b)
	return err
}

func (n *node) Attach(ctx context.Context, vol volume.ID, file volume.FileID, gen uint32, others []uint64) (uint64, error) {
	op, res := volume.Op{Kind: volume.Attach, File: file, Gen: gen, Others: others}, volume.Result{}
	err := n.Do(ctx, vol, &op, &res)
	switch {
	case err != nil:
		return 0, err
	case res.Err == volume.EFENCED && res.Count == 1:
		return 0, replica.ErrShutOut
	case res.Err == volume.EFENCED:
		return 0, replica.ErrNotActive
	case res.Err != volume.OK:
		return 0, fmt.Errorf("errno %d", res.Err)
	}
	return res.Verifier, nil
}

func (n *node) Images(string) (images []replica.Image, err error) {
	if n.blind {
		return nil, errors.New("no replica")
	}
	names := func(ids []uint16) (names []string) {
		for _, id := range ids {
			names = append(names, fmt.Sprint("n", id))
		}
		return names
	}
	for _, i := range n.v.Images() {
		images = append(images, replica.Image{Path: i.Path, Writers: names(i.Writers), Barred: names(i.Barred)})
	}
	return images, nil
}

// must carries an operation out.
func (n *node) must(op volume.Op) volume.Attr {
	n.t.Helper()
	var res volume.Result
	if err := n.Do(context.Background(), 7, &op, &res); err != nil || res.Err != volume.OK {
		n.t.Fatalf("operation %d %q: %v, errno %d", op.Kind, op.Name, err, res.Err)
	}
	return res.Obj.After
}

// image makes a file in the root.
func (n *node) image(name string, size uint64) volume.Attr {
	return n.must(volume.Op{Kind: volume.Create, File: volume.RootID, Gen: 1, Name: name, Set: volume.SetAttrs{Size: &size}})
}

// activate makes a file an image of this node; of the others those in touch keep it.
func (n *node) activate(file volume.Attr, inTouch ...uint16) {
	n.t.Helper()
	inTouch = append(inTouch, n.number)
	slices.Sort(inTouch)
	n.must(volume.Op{Kind: volume.Activate, File: file.File, Gen: file.Gen, Nodes: inTouch})
}

// content is what a file holds.
func (n *node) content(file volume.Attr) []byte {
	var res volume.Result
	op := volume.Op{Kind: volume.Read, File: file.File, Gen: file.Gen, Count: volume.MaxIOBytes}
	if err := n.Do(context.Background(), 7, &op, &res); err != nil || res.Err != volume.OK {
		n.t.Fatalf("read: %v, errno %d", err, res.Err)
	}
	return slices.Clone(res.Data)
}

// client is a connection whose requests are made by calls, without the protocol.
type client struct {
	*conn
	far net.Conn // the client's end
}

func connect(t testing.TB, s *Server) *client {
	t.Helper()
	dir, err := os.MkdirTemp("", "drive") // t.TempDir's paths may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	l, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	far, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	near, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close(); near.Close() })
	c := &conn{server: s, end: func() {}}
	c.Conn = s.nbd.NewConn(near, c)
	return &client{c, far}
}

// open opens an export, which is closed with the test unless it was before.
func (c *client) open(t testing.TB, name string) (*disk, nbd.Info) {
	t.Helper()
	export, info, err := c.Open(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return export.(*disk), info
}

// NBD's commands.
const nbdWrite, nbdDisc, nbdFlush = 1, 2, 3

// serveCommands opens an export over the real protocol, and returns once the commands and a DISC have been served. A write
// puts cachedBlock at the start of the disk.
func (c *client) serveCommands(t testing.TB, name string, commands ...uint32) {
	t.Helper()
	const fixedNoZeros, optionExportName, requestMagic, cookie, offset = uint32(3), uint32(1), uint32(0x25609513), uint64(1), uint64(0)
	fields := []any{fixedNoZeros, []byte("IHAVEOPT"), optionExportName, uint32(len(name)), []byte(name)}
	for _, command := range append(commands, nbdDisc) {
		data := []byte{}
		if command == nbdWrite {
			data = cachedBlock
		}
		fields = append(fields, requestMagic, command, cookie, offset, uint32(len(data)), data)
	}
	for _, field := range fields {
		if err := binary.Write(c.far, binary.BigEndian, field); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
}
