package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Link is what a link to another site does, each way. Not every kernel has netem, so this process carries the frames:
//
//	the node's port -- bridge far -- tap outer ~~ carry ~~ tap inner -- br0
type Link struct {
	Delay          time.Duration
	BytesPerSecond int
	Frames         int // in flight; more are lost
}

// WitnessLink has 1 Mbit/s, and takes 50 ms there and back.
func WitnessLink() Link { return Link{25 * time.Millisecond, 1_000_000 / 8, 64} }

// MirrorLink has 100 Mbit/s, and takes 50 ms there and back. Its queue holds as much again.
func MirrorLink() Link { return Link{25 * time.Millisecond, 100_000_000 / 8, 640} }

// MoveAway puts a node behind a link. One node of a lab can be.
func (l *Lab) MoveAway(ctx context.Context, n *Node, far Link) error {
	w := l.net
	inner, err := w.openTap("inner")
	if err != nil {
		return err
	}
	outer, err := w.openTap("outer")
	if err != nil {
		return err
	}
	go far.carry(inner, outer)
	go far.carry(outer, inner)
	link := "ip -n " + w.hub.NS + " link "
	return runAll(ctx, link+"add far up type bridge", link+"set dev inner master br0 up", link+"set dev outer master far up",
		link+fmt.Sprintf("set dev port%d master far", slices.Index(w.hosts, n.Host)+1))
}

// openTap makes a device in the bridge's namespace whose frames are read and written here. It goes with the network.
func (w *network) openTap(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd := -1
	entered := inNamespace(w.hub.NS, func() { fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) })
	if err := errors.Join(entered, err); err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("make tap %s: %w", name, err), unix.Close(fd))
	}
	tap := os.NewFile(uintptr(fd), name)
	w.taps = append(w.taps, tap)
	return tap, nil
}

// carry passes frames on, late, until from is closed.
func (l Link) carry(from, to *os.File) {
	type frame struct {
		data []byte
		due  time.Time
	}
	way := make(chan frame, l.Frames)
	defer close(way)
	go func() {
		for f := range way {
			time.Sleep(time.Until(f.due))
			_, _ = to.Write(f.data) // lost, as on a cable
		}
	}()
	var free time.Time // when the last frame has left
	for {
		data := make([]byte, 2048)
		n, err := from.Read(data)
		if err != nil {
			return
		}
		left := time.Now().Add(max(0, time.Until(free)) + time.Duration(n)*time.Second/time.Duration(l.BytesPerSecond))
		select {
		case way <- frame{data[:n], left.Add(l.Delay)}:
			free = left
		default:
		}
	}
}
