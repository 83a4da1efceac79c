package daemon

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/space"
)

// Goal: a request that comes between two runs is answered by the next one, which can tell the plugin how
// to mount by then. The socket goes with the process.
func TestControlSocket_BetweenRuns(t *testing.T) {
	t.Parallel()
	a := agenttest.StartCluster(t, 1, runWithStateDir)[0]
	_, err := a.CreateVolume(t.Context(), "vm", 1)
	must(t, err, a.Stop())

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	first := newDaemon(testOptions(withStateDir(a.Config)))
	first.useDisk() // it makes way as soon as it has started
	if err := first.Run(ctx); !errors.As(err, new(*nextRun)) {
		t.Fatalf("the first run has ended with %v", err)
	}
	if _, err := os.Stat(a.Config.Control.Socket); err != nil {
		t.Fatalf("between two runs: %v", err)
	}
	var service control.Service
	answered := make(chan error, 1)
	go func() {
		var err error
		service, err = a.Service(ctx, "vm")
		answered <- err
	}()
	first.dropNode() // on a busy machine, makeWay leaves this to the background
	history := filepath.Join(a.Config.DataDir, space.HistoryFile)
	release := hangOn(t, history) // the next run reads it just before it starts the gateway
	next := first.newRun(a.Config.DataDir, nil)
	_, stop := agenttest.Start(t, a.Config, func(ctx context.Context, _ config.Config) error { return next.runAll(ctx) })
	for next.currentNode() == nil && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(200 * time.Millisecond) // for an answer that comes too early
	release(history)
	if err := <-answered; err != nil || service.Mount == nil {
		t.Errorf("the request between two runs: %+v, %v", service, err)
	}

	must(t, stop())
	if _, err := os.Stat(a.Config.Control.Socket); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket after the stop: %v", err)
	}
}
