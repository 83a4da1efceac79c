package clitest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// PseudoTerminal is a terminal of 120 by 24 characters. The program uses device, and the test types
// into keyboard and reads the output from it.
type PseudoTerminal struct {
	Keyboard, Device *os.File
	unread           []byte
}

func OpenPseudoTerminal(t *testing.T) *PseudoTerminal {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	p := &PseudoTerminal{Keyboard: os.NewFile(uintptr(fd), "ptmx")}
	t.Cleanup(func() { p.Keyboard.Close() })
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	err = errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0), unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 120}))
	if err == nil {
		p.Device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Device.Close() })
	return p
}

// Expect consumes the output up to the end of want, and returns it.
func (p *PseudoTerminal) Expect(t *testing.T, want string) string {
	t.Helper()
	_ = p.Keyboard.SetReadDeadline(time.Now().Add(time.Minute))
	for {
		if before, after, found := bytes.Cut(p.unread, []byte(want)); found {
			p.unread = after
			return string(before)
		}
		buf := make([]byte, 4096)
		n, err := p.Keyboard.Read(buf)
		if err != nil {
			t.Fatalf("no %q in %q: %v", want, p.unread, err)
		}
		p.unread = append(p.unread, buf[:n]...)
	}
}

func (p *PseudoTerminal) Mode(t *testing.T) unix.Termios {
	t.Helper()
	mode, err := unix.IoctlGetTermios(int(p.Device.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *mode
}
