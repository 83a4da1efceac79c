package nfsgw

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"trinas/replica/volume"
)

// A client on another host can move to another node, repeat a change there, and overwrite it later.
// The copy that it left at this node must not be carried out then. There are two signs of such a
// copy: this process was frozen (rpc.Call.Stalled), or the primary finds that the client's newer
// changes came through another node (volume.EOVERTAKEN). Neither is proof. So the connection is
// closed without an answer: a client that still waits repeats the change, and one that has moved does not.

const (
	// repeatAfter is how much later a repetition counts as proof that the client waits. Copies that
	// were queued in the kernel have been read by then.
	repeatAfter  = time.Second
	overtakenFor = 10 * time.Minute // a client tries to reconnect every few seconds
	maxOvertaken = 1 << 16
)

// errDisconnected: the change was not carried out, and its connection is closed.
var errDisconnected = errors.New("the client may have moved to another node, and has to repeat the request")

// overtakenCalls remembers when changes were first refused with volume.EOVERTAKEN.
type overtakenCalls struct {
	mu      sync.Mutex
	refused map[volume.RequestID]time.Time
}

// repeated records a refusal, and reports whether the client has repeated the change since an earlier one.
func (o *overtakenCalls) repeated(id volume.RequestID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if first, known := o.refused[id]; known {
		if time.Since(first) < repeatAfter {
			return false
		}
		delete(o.refused, id)
		return true
	}
	maps.DeleteFunc(o.refused, func(_ volume.RequestID, at time.Time) bool { return time.Since(at) > overtakenFor })
	if o.refused == nil || len(o.refused) >= maxOvertaken {
		o.refused = map[volume.RequestID]time.Time{}
	}
	o.refused[id] = time.Now()
	return false
}

// doExternal is Backend.Do of a change by a client on another host.
func (c *call) doExternal(ctx context.Context) error {
	s := c.server
	c.op.External, c.op.Abandoned = true, c.abandoned
	err := s.backend.Do(ctx, c.vol, &c.op, &c.res)
	if err == nil && c.res.Err == volume.EOVERTAKEN && s.overtaken.repeated(c.op.ID) {
		c.op.External = false
		err = s.backend.Do(ctx, c.vol, &c.op, &c.res)
	}
	switch {
	case errors.Is(err, volume.ErrAbandoned):
	case err != nil || c.res.Err != volume.EOVERTAKEN:
		return err
	default:
		select { // the connection's other changes are judged meanwhile, so that one reconnect serves them all
		case <-time.After(repeatAfter):
		case <-ctx.Done():
		}
	}
	s.log.Debug("connection closed: its client may have moved to another node", "client", c.in.Remote.String())
	c.in.Disconnect()
	return errDisconnected
}
