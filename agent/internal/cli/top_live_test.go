package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/internal/term"
)

// pseudoTerminal is a terminal of 120 by 24 characters. The program uses device, and the test types
// into keyboard and reads the output from it.
type pseudoTerminal struct {
	keyboard, device *os.File
	unread           []byte
}

func openPseudoTerminal(t *testing.T) *pseudoTerminal {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	p := &pseudoTerminal{keyboard: os.NewFile(uintptr(fd), "ptmx")}
	t.Cleanup(func() { p.keyboard.Close() })
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	err = errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0), unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 120}))
	if err == nil {
		p.device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.device.Close() })
	return p
}

// expect consumes the output up to the end of want, and returns it.
func (p *pseudoTerminal) expect(t *testing.T, want string) string {
	t.Helper()
	_ = p.keyboard.SetReadDeadline(time.Now().Add(time.Minute))
	for {
		if before, after, found := bytes.Cut(p.unread, []byte(want)); found {
			p.unread = after
			return string(before)
		}
		buf := make([]byte, 4096)
		n, err := p.keyboard.Read(buf)
		if err != nil {
			t.Fatalf("no %q in %q: %v", want, p.unread, err)
		}
		p.unread = append(p.unread, buf[:n]...)
	}
}

func (p *pseudoTerminal) mode(t *testing.T) unix.Termios {
	t.Helper()
	mode, err := unix.IoctlGetTermios(int(p.device.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *mode
}

// startLiveTop shows fixedTop on a new terminal, and returns once the first frame has begun.
func startLiveTop(ctx context.Context, t *testing.T, fetch func(context.Context) (control.Top, error)) (p *pseudoTerminal, before unix.Termios, ended chan error) {
	t.Helper()
	p, ended = openPseudoTerminal(t), make(chan error, 1)
	before = p.mode(t)
	c := &cli{out: term.NewScreen(p.device)}
	go func() { ended <- c.liveTop(ctx, p.device, topView{order: topOrders()[0]}, fixedTop(), fetch) }()
	p.expect(t, term.EnterFullScreen)
	return p, before, ended
}

// Goal: keys sort and switch the display, names cannot steer the terminal, and the display says
// when the agent stops answering.
func TestLiveTop_Keys(t *testing.T) {
	var down atomic.Bool
	p, _, ended := startLiveTop(t.Context(), t, func(context.Context) (control.Top, error) {
		if down.Load() {
			return control.Top{}, errors.New("no agent answers")
		}
		return fixedTop(), nil
	})
	p.expect(t, `web\x1b[2J`)
	fmt.Fprint(p.keyboard, "l")
	p.expect(t, "sorted by latency")
	if frame := p.expect(t, "q quit"); strings.Index(frame, "mail") > strings.Index(frame, "db") || strings.Index(frame, "db") > strings.Index(frame, "web") {
		t.Errorf("not sorted by latency:\n%s", frame)
	}
	fmt.Fprint(p.keyboard, "d")
	p.expect(t, "vm-103-disk-0.raw")
	down.Store(true)
	p.expect(t, "no agent answers")
	fmt.Fprint(p.keyboard, "q")
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// Goal: every way out restores the terminal, also while the agent hangs.
func TestLiveTop_RestoresTerminal(t *testing.T) {
	signal := func(s unix.Signal) func(*pseudoTerminal, func()) {
		return func(*pseudoTerminal, func()) { _ = unix.Kill(os.Getpid(), s) }
	}
	for name, end := range map[string]func(p *pseudoTerminal, cancel func()){
		"q":       func(p *pseudoTerminal, _ func()) { fmt.Fprint(p.keyboard, "q") },
		"Ctrl-D":  func(p *pseudoTerminal, _ func()) { fmt.Fprint(p.keyboard, "\x04") },
		"context": func(_ *pseudoTerminal, cancel func()) { cancel() },
		"SIGINT":  signal(unix.SIGINT), "SIGTERM": signal(unix.SIGTERM), "SIGHUP": signal(unix.SIGHUP), "SIGQUIT": signal(unix.SIGQUIT),
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			p, before, ended := startLiveTop(ctx, t, func(ctx context.Context) (control.Top, error) {
				<-ctx.Done()
				return control.Top{}, ctx.Err()
			})
			if p.mode(t) == before {
				t.Error("the terminal still reads whole lines")
			}
			end(p, cancel)
			p.expect(t, term.LeaveFullScreen)
			if err := <-ended; err != nil || p.mode(t) != before {
				t.Errorf("mode %+v, want %+v: %v", p.mode(t), before, err)
			}
		})
	}
}
