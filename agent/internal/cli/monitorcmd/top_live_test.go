package monitorcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/term"
)

// startLiveTop shows fixedTop on a new terminal, and returns once the first frame has begun.
func startLiveTop(ctx context.Context, t *testing.T, fetch func(context.Context) (control.Top, error)) (p *clitest.PseudoTerminal, before unix.Termios, ended chan error) {
	t.Helper()
	p, ended = clitest.OpenPseudoTerminal(t), make(chan error, 1)
	before = p.Mode(t)
	c := &Commands{&base.Env{Out: term.NewScreen(p.Device)}}
	go func() { ended <- c.liveTop(ctx, p.Device, TopView{Order: TopOrders()[0]}, fixedTop(), fetch) }()
	p.Expect(t, term.EnterFullScreen)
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
	p.Expect(t, `web\x1b[2J`)
	fmt.Fprint(p.Keyboard, "l")
	p.Expect(t, "sorted by latency")
	if frame := p.Expect(t, "q quit"); strings.Index(frame, "mail") > strings.Index(frame, "db") || strings.Index(frame, "db") > strings.Index(frame, "web") {
		t.Errorf("not sorted by latency:\n%s", frame)
	}
	fmt.Fprint(p.Keyboard, "d")
	p.Expect(t, "vm-103-disk-0.raw")
	down.Store(true)
	p.Expect(t, "no agent answers")
	fmt.Fprint(p.Keyboard, "q")
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// Goal: every way out restores the terminal, also while the agent hangs.
func TestLiveTop_RestoresTerminal(t *testing.T) {
	signal := func(s unix.Signal) func(*clitest.PseudoTerminal, func()) {
		return func(*clitest.PseudoTerminal, func()) { _ = unix.Kill(os.Getpid(), s) }
	}
	for name, end := range map[string]func(p *clitest.PseudoTerminal, cancel func()){
		"q":       func(p *clitest.PseudoTerminal, _ func()) { fmt.Fprint(p.Keyboard, "q") },
		"Ctrl-D":  func(p *clitest.PseudoTerminal, _ func()) { fmt.Fprint(p.Keyboard, "\x04") },
		"context": func(_ *clitest.PseudoTerminal, cancel func()) { cancel() },
		"SIGINT":  signal(unix.SIGINT), "SIGTERM": signal(unix.SIGTERM), "SIGHUP": signal(unix.SIGHUP), "SIGQUIT": signal(unix.SIGQUIT),
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			p, before, ended := startLiveTop(ctx, t, func(ctx context.Context) (control.Top, error) {
				<-ctx.Done()
				return control.Top{}, ctx.Err()
			})
			if p.Mode(t) == before {
				t.Error("the terminal still reads whole lines")
			}
			end(p, cancel)
			p.Expect(t, term.LeaveFullScreen)
			if err := <-ended; err != nil || p.Mode(t) != before {
				t.Errorf("mode %+v, want %+v: %v", p.Mode(t), before, err)
			}
		})
	}
}
