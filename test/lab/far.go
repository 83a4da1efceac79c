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

// What a link to another site does, each way. Not every kernel has netem, so this process carries the frames:
//
//	the node's port -- bridge far -- tap outer ~~ carry ~~ tap inner -- br0
const (
	farDelay          = 25 * time.Millisecond
	farBytesPerSecond = 1_000_000 / 8
	farFrames         = 64 // under way; more are lost
)

// MoveAway puts a node behind a link of 1 Mbit/s, 50 ms there and back. One node of a lab can be.
func (l *Lab) MoveAway(ctx context.Context, n *Node) error {
	w := l.net
	inner, err := w.openTap("inner")
	if err != nil {
		return err
	}
	outer, err := w.openTap("outer")
	if err != nil {
		return err
	}
	go carry(inner, outer)
	go carry(outer, inner)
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
func carry(from, to *os.File) {
	type frame struct {
		data []byte
		due  time.Time
	}
	way := make(chan frame, farFrames)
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
		left := time.Now().Add(max(0, time.Until(free)) + time.Duration(n)*time.Second/farBytesPerSecond)
		select {
		case way <- frame{data[:n], left.Add(farDelay)}:
			free = left
		default:
		}
	}
}
