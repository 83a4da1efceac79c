package cli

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
	enterFullScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // alternate screen, no cursor, no line wrap
	leaveFullScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome      = "\x1b[H"
	eraseLine       = "\x1b[2K"
	eraseBelow      = "\x1b[J"
	reverseVideo    = "\x1b[7m"
	normalVideo     = "\x1b[m"
)

// fullScreen takes over a terminal, and reads single keys from it. Its user passes everything from
// signals to handle, and calls close, which restores the terminal.
type fullScreen struct {
	keys    chan byte // closed when the terminal is gone
	signals chan os.Signal

	in      int // file descriptor
	out     *screen
	saved   unix.Termios
	closing chan struct{}
	reading sync.WaitGroup
}

type screenSize struct{ columns, rows int }

func openFullScreen(in *os.File, out *screen) (*fullScreen, error) {
	f := &fullScreen{keys: make(chan byte), signals: make(chan os.Signal, 8), in: int(in.Fd()), out: out, closing: make(chan struct{})}
	saved, err := unix.IoctlGetTermios(f.in, unix.TCGETS)
	if err != nil {
		return nil, fmt.Errorf("read the terminal's settings: %w: use --once", err)
	}
	f.saved = *saved
	// SIGINT and SIGTERM are included, so that a second one cannot end the process before close.
	signal.Notify(f.signals, unix.SIGWINCH, unix.SIGTSTP, unix.SIGCONT, unix.SIGHUP, unix.SIGQUIT, unix.SIGINT, unix.SIGTERM)
	f.enter()
	f.reading.Go(f.readKeys)
	return f, nil
}

func (f *fullScreen) close() {
	close(f.closing)
	f.reading.Wait()
	f.leave()
	signal.Stop(f.signals)
}

// enter and leave ignore errors: the terminal is gone then, which readKeys notices.
func (f *fullScreen) enter() {
	mode := f.saved
	mode.Lflag &^= unix.ICANON | unix.ECHO
	mode.Cc[unix.VMIN], mode.Cc[unix.VTIME] = 1, 0
	_ = unix.IoctlSetTermios(f.in, unix.TCSETS, &mode)
	f.out.steer(enterFullScreen)
}

func (f *fullScreen) leave() {
	f.out.steer(leaveFullScreen)
	_ = unix.IoctlSetTermios(f.in, unix.TCSETS, &f.saved)
}

// handle acts on a signal. It returns false if the program is to end.
func (f *fullScreen) handle(sig os.Signal) bool {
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
	defer close(f.keys)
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
		case f.keys <- key[0]:
		case <-f.closing:
			return
		}
	}
}

// size returns the terminal's size, or 80 by 24 if it has none, like a serial console.
func (f *fullScreen) size() screenSize {
	w, err := unix.IoctlGetWinsize(f.in, unix.TIOCGWINSZ)
	if err != nil || w.Col == 0 || w.Row == 0 {
		return screenSize{80, 24}
	}
	return screenSize{int(w.Col), int(w.Row)}
}

// draw replaces the screen's contents in one write, which avoids flicker. The line with the index
// heading is shown in reverse video.
func (f *fullScreen) draw(lines []string, heading int) error {
	size := f.size()
	var frame []string
	for i, line := range lines[:min(len(lines), size.rows)] {
		line = fmt.Sprintf("%.*s", size.columns, text.Line(line))
		if i == heading {
			line = reverseVideo + line + normalVideo
		}
		frame = append(frame, eraseLine+line)
	}
	end := ""
	if len(frame) < size.rows {
		end = "\n" + eraseBelow
	}
	_, err := io.WriteString(f.out.w, cursorHome+strings.Join(frame, "\n")+end)
	return err
}
