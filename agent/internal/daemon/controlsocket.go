package daemon

import (
	"context"
	"fmt"
	"net"

	"trinas/agent/control"
)

// controlSocket stays open from one run to the next, so that a command or the storage plugin waits for
// the next run instead of finding no agent. Each run accepts from a copy. Only the goroutine of Run uses it.
type controlSocket struct {
	listener net.Listener // nil: not open
}

// open opens the socket at path, unless it is open. Connections wait until a run serves them.
func (s *controlSocket) open(path string) (l net.Listener, err error) {
	if s.listener == nil {
		s.listener, err = listenAt("control.socket", path)
	}
	return s.listener, err
}

// close may be called twice.
func (s *controlSocket) close() (err error) {
	if s.listener != nil {
		err = s.listener.Close()
		s.listener = nil
	}
	return err
}

// serveControl begins to serve the control API, once in a run.
func (d *daemon) serveControl() error {
	if d.control != nil {
		return nil
	}
	l, err := d.controlSocket.open(d.config.Control.Socket)
	if err != nil {
		return err
	}
	if l, err = copyListener(l); err != nil {
		return fmt.Errorf("control.socket: %w", err)
	}
	d.control = control.Serve(l, d, d.log)
	return nil
}

// stopControl ends this run's control API. The socket stays open.
func (d *daemon) stopControl(ctx context.Context) error {
	if d.control == nil {
		return nil
	}
	return d.control.Shutdown(ctx)
}
