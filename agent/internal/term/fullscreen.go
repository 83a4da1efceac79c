package term

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"trinas/replica/text"
)

// Control sequences of ECMA-48 and xterm.
const (
	EnterFullScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // alternate screen, no cursor, no line wrap
	LeaveFullScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome      = "\x1b[H"
	eraseLine       = "\x1b[2K"
	eraseBelow      = "\x1b[J"
	reverseVideo    = "\x1b[7m"
	normalVideo     = "\x1b[m"
)

// fullScreen takes over a terminal, and reads single keys from it. Its user passes everything from
// Signals to Handle, and calls Close, which restores the terminal.
type fullScreen struct {
	Keys    chan byte // closed when the terminal is gone
	Signals chan os.Signal

	in      int // file descriptor
	out     *Screen
	saved   unix.Termios
	closing chan struct{}
	reading sync.WaitGroup
}

// Size is the size of a terminal, in characters.
type Size struct{ Columns, Rows int }

// OpenFullScreen takes over the terminal that in and out belong to.
func OpenFullScreen(in *os.File, out *Screen) (*fullScreen, error) {
	f := &fullScreen{Keys: make(chan byte), Signals: make(chan os.Signal, 8), in: int(in.Fd()), out: out, closing: make(chan struct{})}
	saved, err := unix.IoctlGetTermios(f.in, unix.TCGETS)
	if err != nil {
		return nil, fmt.Errorf("read the terminal's settings: %w: use --once", err)
	}
	f.saved = *saved
	// SIGINT and SIGTERM are included, so that a second one cannot end the process before close.
	signal.Notify(f.Signals, unix.SIGWINCH, unix.SIGTSTP, unix.SIGCONT, unix.SIGHUP, unix.SIGQUIT, unix.SIGINT, unix.SIGTERM)
	f.enter()
	f.reading.Go(f.readKeys)
	return f, nil
}

// Close restores the terminal.
func (f *fullScreen) Close() {
	close(f.closing)
	f.reading.Wait()
	f.leave()
	signal.Stop(f.Signals)
}

// enter and leave ignore errors: the terminal is gone then, which readKeys notices.
func (f *fullScreen) enter() {
	mode := f.saved
	mode.Lflag &^= unix.ICANON | unix.ECHO
	mode.Cc[unix.VMIN], mode.Cc[unix.VTIME] = 1, 0
	_ = unix.IoctlSetTermios(f.in, unix.TCSETS, &mode)
	f.out.Control(EnterFullScreen)
}

func (f *fullScreen) leave() {
	f.out.Control(LeaveFullScreen)
	_ = unix.IoctlSetTermios(f.in, unix.TCSETS, &f.saved)
}

// Handle acts on a signal. It returns false if the program is to end.
func (f *fullScreen) Handle(sig os.Signal) bool {
	switch sig {
	case unix.SIGWINCH:
	case unix.SIGTSTP: // Ctrl-Z: the shell gets its terminal back
		f.leave()
		_ = unix.Kill(os.Getpid(), unix.SIGSTOP)
	case unix.SIGCONT:
		f.enter()
	default:
		return false
	}
	return true
}

// readKeys polls, because a blocked read could not be ended and would take the shell's next key.
func (f *fullScreen) readKeys() {
	const pollMs = 50
	defer close(f.Keys)
	for {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(f.in), Events: unix.POLLIN}}, pollMs)
		select {
		case <-f.closing:
			return
		default:
		}
		if ready == 0 || errors.Is(err, unix.EINTR) {
			continue
		}
		var key [1]byte
		if n, _ := unix.Read(f.in, key[:]); n < 1 {
			return
		}
		select {
		case f.Keys <- key[0]:
		case <-f.closing:
			return
		}
	}
}

// Size returns the terminal's size, or 80 by 24 if it has none, like a serial console.
func (f *fullScreen) Size() Size {
	w, err := unix.IoctlGetWinsize(f.in, unix.TIOCGWINSZ)
	if err != nil || w.Col == 0 || w.Row == 0 {
		return Size{80, 24}
	}
	return Size{int(w.Col), int(w.Row)}
}

// Draw replaces the screen's contents in one write, which avoids flicker. The line with the index
// heading is shown in reverse video.
func (f *fullScreen) Draw(lines []string, heading int) error {
	size := f.Size()
	var frame []string
	for i, line := range lines[:min(len(lines), size.Rows)] {
		line = fmt.Sprintf("%.*s", size.Columns, text.Line(line))
		if i == heading {
			line = reverseVideo + line + normalVideo
		}
		frame = append(frame, eraseLine+line)
	}
	end := ""
	if len(frame) < size.Rows {
		end = "\n" + eraseBelow
	}
	_, err := io.WriteString(f.out.Raw, cursorHome+strings.Join(frame, "\n")+end)
	return err
}
