package drive

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/nfsgw/nbd"
	"trinas/replica/volume"
)

// Goal: a name that stands for no image is refused with a text that says what is wrong.
func TestOpen_Refused(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.image("disk", 1<<20)
	n.must(volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "images"})
	c := connect(t, New(n, Options{}))
	for name, want := range map[string]string{
		"": "VOLUME/PATH", "vms": "VOLUME/PATH", "vms/": "VOLUME/PATH", "other/disk": "no such volume", "vms/none": "no such file",
		"vms/images": "no image", "vms/disk/x": "no such file", "vms/images/../disk": "no such file", "vms/" + strings.Repeat("n", 300): "no such file",
	} {
		_, _, err := c.Open(t.Context(), name)
		_, err2 := c.Info(t.Context(), name)
		for _, err := range []error{err, err2} {
			if !errors.Is(err, nbd.ErrNoExport) || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v", name, err)
			}
		}
	}
	if len(c.server.images) != 0 {
		t.Errorf("%d images are left", len(c.server.images))
	}
}

// Goal: an image can be written where it is active, and only read elsewhere. A guest whose node was shut out keeps a disk that can be written, as far as QEMU can tell, gets
// errors, and continues over a new connection once the image is active there again.
func TestOpen_Claims(t *testing.T) {
	v := newShared(t)
	one, two := &node{shared: v, number: 1}, &node{shared: v, number: 2}
	file := one.image("disk", 1<<20)
	s1, s2 := New(one, Options{}), New(two, Options{})
	block := bytes.Repeat([]byte{7}, 4096)
	write := func(d *disk) error { return d.Write(t.Context(), 0, block, nil, 0) }
	info := func(s *Server, readOnly bool) {
		t.Helper()
		if i, err := connect(t, s).Info(t.Context(), "vms/disk"); err != nil || i.ReadOnly != readOnly || i.Size != 1<<20 || i.MinBlock != 512 {
			t.Errorf("info: %+v, %v", i, err)
		}
	}
	info(s1, true)
	if _, i := connect(t, s1).open(t, "vms/disk"); !i.ReadOnly {
		t.Error("an image that is active nowhere can be written")
	}
	one.activate(file)
	info(s1, false)
	guest, i := connect(t, s1).open(t, "vms/disk")
	if i.ReadOnly || write(guest) != nil {
		t.Error("an active image cannot be written")
	}
	if _, i := connect(t, s2).open(t, "vms/disk"); !i.ReadOnly {
		t.Error("an image that is active elsewhere can be written")
	}

	two.activate(file) // node 1 is out of touch
	if err := write(guest); !errors.Is(err, syscall.EIO) {
		t.Errorf("the guest that was shut out writes: %v", err)
	}
	one.blind = true // no replica is needed for that
	again, i := connect(t, s1).open(t, "vms/disk")
	if i.ReadOnly {
		t.Error("the disk has become read-only: QEMU aborts")
	}
	if err := write(again); !errors.Is(err, syscall.EIO) {
		t.Errorf("the guest that was shut out writes over a new connection: %v", err)
	}
	one.blind = false
	one.activate(file, 2)
	if err := write(again); !errors.Is(err, nbd.ErrNoReply) {
		t.Errorf("after the image is active again: %v", err)
	}
	if last, _ := connect(t, s1).open(t, "vms/disk"); write(last) != nil {
		t.Error("the image is active again, and cannot be written")
	}
	if names, err := connect(t, s1).Exports(t.Context()); err != nil || len(names) != 1 || names[0] != "vms/disk" {
		t.Errorf("exports: %q, %v", names, err)
	}
}

// Goal: a new connection ends those of its image that have hung up, whatever these have in flight, and no other: what is sent again comes before what comes
// next.
func TestOpen_EndsWhoHungUp(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	file := n.image("disk", 1<<20)
	n.activate(file)
	s := New(n, Options{})
	held, arrived := make(chan struct{}), make(chan struct{})
	n.before = func(_ context.Context, op *volume.Op) error {
		if op.Kind == volume.Write && op.Data[0] == 1 {
			close(arrived)
			<-held
		}
		return nil
	}
	write := func(d *disk, with byte) error {
		return d.Write(t.Context(), 0, bytes.Repeat([]byte{with}, 4096), nil, 0)
	}
	first, beside := connect(t, s), connect(t, s)
	lost, _ := first.open(t, "vms/disk")
	other, _ := beside.open(t, "vms/disk")
	outcome := make(chan error)
	go func() { outcome <- write(lost, 1) }()
	<-arrived
	first.far.Close()
	next, _ := connect(t, s).open(t, "vms/disk")
	for _, d := range []*disk{next, other} {
		if err := write(d, 2); err != nil {
			t.Errorf("a connection that lives: %v", err)
		}
	}
	close(held)
	if err := <-outcome; !errors.Is(err, nbd.ErrNoReply) {
		t.Errorf("the late write: %v", err)
	}
	if got := n.content(file)[0]; got != 2 {
		t.Errorf("the image holds %d", got)
	}
}

// Goal: an image's connections are bounded, and those that have ended do not count.
func TestOpen_TooMany(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	s := New(n, Options{MaxImageConns: 2})
	a, _ := connect(t, s).open(t, "vms/disk")
	b := connect(t, s)
	b.open(t, "vms/disk")
	if _, _, err := connect(t, s).Open(t.Context(), "vms/disk"); err == nil || !strings.Contains(err.Error(), "2 connections") {
		t.Errorf("a third one: %v", err)
	}
	a.Close()
	connect(t, s).open(t, "vms/disk")
	b.far.Close()
	connect(t, s).open(t, "vms/disk")
}

// dial connects to a server at a socket.
func dial(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	c, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(20 * time.Second))
	return c
}

// send sends an option of the NBD protocol.
func send(t *testing.T, c net.Conn, flags []byte, option uint32, data string) {
	t.Helper()
	b := append(flags, "IHAVEOPT"...)
	b = binary.BigEndian.AppendUint32(b, option)
	b = binary.BigEndian.AppendUint32(b, uint32(len(data)))
	if _, err := c.Write(append(b, data...)); err != nil {
		t.Fatal(err)
	}
}

// goes reports whether a server answers GO for vms/disk.
func goes(t *testing.T, c net.Conn) bool {
	t.Helper()
	if _, err := io.ReadFull(c, make([]byte, 18)); err != nil {
		return false
	}
	send(t, c, []byte{0, 0, 0, 3}, 7, "\x00\x00\x00\x08vms/disk\x00\x00")
	b := make([]byte, 20)
	_, err := io.ReadFull(c, b)
	return err == nil && binary.BigEndian.Uint32(b[12:]) == 3 // information, and no refusal
}

// Goal: hundreds of connections that say nothing keep no guest out, guests' own are not closed for others, and Reopen closes an image's. Shutdown ends
// all in time.
func TestServer_Crowd(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	s := New(n, Options{MaxConns: 20})
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	s.Serve(l)
	var silent []net.Conn
	for range 300 {
		silent = append(silent, dial(t, l))
	}
	guests := make([]net.Conn, 20)
	for i := range guests {
		if guests[i] = dial(t, l); !goes(t, guests[i]) {
			t.Fatalf("guest %d is kept out", i)
		}
	}
	for i, c := range silent {
		if _, err := io.Copy(io.Discard, c); err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("silent connection %d is still open: %v", i, err)
		}
	}
	if goes(t, dial(t, l)) {
		t.Error("one more than there may be is served")
	}
	if closed, err := s.Reopen(t.Context(), "vms/disk"); err != nil || closed != 20 {
		t.Errorf("reopen: %d, %v", closed, err)
	}
	last := dial(t, l)
	if !goes(t, last) {
		t.Error("nobody is served after Reopen")
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := io.Copy(io.Discard, last); err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Error("a connection is open after Shutdown:", err)
	}
}

// Goal: a stop while there is no primary ends in time, and the requests get no answer.
func TestServer_StopWithoutPrimary(t *testing.T) {
	n := &node{shared: newShared(t), number: 1}
	n.activate(n.image("disk", 1<<20))
	asked := make(chan struct{}, 1)
	n.before = func(ctx context.Context, _ *volume.Op) error {
		asked <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	}
	s := New(n, Options{})
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	s.Serve(l)
	c := dial(t, l)
	io.ReadFull(c, make([]byte, 18))
	send(t, c, []byte{0, 0, 0, 3}, 7, "\x00\x00\x00\x08vms/disk\x00\x00")
	<-asked
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_ = s.Shutdown(ctx)
	if got, err := io.ReadAll(c); len(got) != 0 {
		t.Errorf("the client hears %q, %v", got, err)
	}
}
