package main

import (
	"context"
	"os"
	"time"

	"trinas/test/internal/wait"
)

const watchdogTimeout = time.Minute

// watchdog is the file of a client of watchdog-mux. It outlives a client that ends without closing it.
type watchdog string

const crmWatchdog, lrmWatchdog watchdog = "/run/watchdog-crm", "/run/watchdog-lrm"

func (w watchdog) update()      { warn(os.WriteFile(string(w), []byte("\n"), 0o644)) }
func (w watchdog) close()       { warn(os.RemoveAll(string(w))) }
func (w watchdog) isOpen() bool { return exists(string(w)) }

// watchdogMux reports where the real one resets the host. That includes its own end while it has a client.
func (h host) watchdogMux(ctx context.Context) error {
	for running := true; running; {
		running = wait.Sleep(ctx, time.Second) == nil
		for _, w := range []watchdog{crmWatchdog, lrmWatchdog} {
			if info, err := os.Stat(string(w)); err == nil && (!running || time.Since(info.ModTime()) > watchdogTimeout) {
				h.event("FAILED: %s has expired", w)
				return nil
			}
		}
	}
	return nil
}
