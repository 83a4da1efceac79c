package nfsgw

import (
	"context"
	"errors"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/internal/inflight"
	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
)

// call is one NFS or MOUNT call on its way through the gateway; pooled, because an operation and
// its result are large.
type call struct {
	server *Server
	in     *rpc.Call
	out    *rpc.Reply
	vol    volume.ID
	op     volume.Op
	res    volume.Result
	began  time.Time
	ok     bool                 // the operation was carried out, and without an error
	sole   bool                 // see soleMount
	ended  bool                 // hold has ended the operation: nothing of it was or will be done
	silent bool                 // the client is to hear nothing
	onHold func(sent bool) bool // hold; made once, so that a request allocates nothing

	abandoned func() bool    // in.Stalled; made once too
	slot      *inflight.Slot // holds the request while it is unanswered
}

func (s *Server) newCall(in *rpc.Call, out *rpc.Reply) *call {
	c, ok := s.calls.Get().(*call)
	if !ok {
		c = &call{server: s}
		c.slot = inflight.NewSlot(&s.inflight, c)
		c.onHold, c.abandoned = c.hold, func() bool { return c.in.Stalled() }
	}
	c.in, c.out, c.began = in, out, time.Now()
	return c
}

// end counts an NFS call, and frees it.
func (s *Server) end(c *call) {
	s.counters.count(c, time.Since(c.began))
	s.free(c)
}

func (s *Server) free(c *call) {
	c.slot.End()
	*c = call{server: s, onHold: c.onHold, abandoned: c.abandoned, slot: c.slot} // nothing may keep buffers alive or show up in the next call
	s.calls.Put(c)
}

// run sends c.op, as kind, to the file that fh names, and returns how it ended. The operation's
// other fields are set already.
func (c *call) run(ctx context.Context, kind volume.Kind, fh []byte) nfs.NFSStatus {
	h, err := nfs3.ParseHandle(fh)
	if err != nil {
		return nfs.NFSStatusBadHandle
	}
	c.vol = volume.ID(h.Volume)
	c.op.Kind, c.op.File, c.op.Gen = kind, volume.FileID(h.File), h.Gen
	c.slot.Begin(c.vol, c.op.File, c.began)
	if status := c.allow(ctx); status != nfs.NFSStatusOk {
		return status
	}
	if status := c.protect(ctx); status != nfs.NFSStatusOk {
		return status
	}
	return c.do(ctx)
}

// runNamed is run for an operation on a name in the directory fh.
func (c *call) runNamed(ctx context.Context, kind volume.Kind, args *nfs3.NameArgs) nfs.NFSStatus {
	if len(args.Name) > volume.NameBytes {
		return nfs.NFSStatusNameTooLong
	}
	c.op.Name = args.Name
	return c.run(ctx, kind, args.FH)
}

// runPair is run for an operation on fh that also names something in a second directory.
func (c *call) runPair(ctx context.Context, kind volume.Kind, fh []byte, to *nfs3.NameArgs) nfs.NFSStatus {
	a, err := nfs3.ParseHandle(fh)
	b, err2 := nfs3.ParseHandle(to.FH)
	switch {
	case err != nil || err2 != nil:
		return nfs.NFSStatusBadHandle
	case a.Volume != b.Volume:
		return nfs.NFSStatusXDev
	case len(to.Name) > volume.NameBytes:
		return nfs.NFSStatusNameTooLong
	}
	c.op.File2, c.op.Gen2, c.op.Name2 = volume.FileID(b.File), b.Gen, to.Name
	return c.run(ctx, kind, fh)
}

// do sends c.op to c.vol on the caller's behalf.
func (c *call) do(ctx context.Context) nfs.NFSStatus {
	s := c.server
	c.op.Node = s.backend.Node()
	c.op.OnHold = c.onHold
	if c.op.Kind.Mutates() {
		c.op.ID = requestID(c.op.Node, c.in)
	}
	var err error
	if c.op.Kind.Mutates() && !c.in.Remote.Addr().IsLoopback() {
		err = c.doExternal(ctx)
	} else {
		err = s.backend.Do(ctx, c.vol, &c.op, &c.res)
	}
	switch {
	case err == nil:
		c.ok = c.res.Err == volume.OK
		s.inflight.Answered(c.vol, c.op.File)
		return statusOf(c.res.Err)
	case s.noVolume != nil && errors.Is(err, s.noVolume):
		c.res = volume.Result{}
		return nfs.NFSStatusStale
	case ctx.Err() != nil: // the client is gone: whatever this says, nobody hears it
	default:
		s.inflight.Retry(c.vol, c.op.File, c.began, time.Now())
		s.log.Debug("request put off", "volume", uint64(c.vol), "procedure", c.in.Proc, "error", err)
	}
	c.res = volume.Result{}
	return c.retryLater()
}

// hold is asked while c.op waits for a primary that its volume has long been without, and says whether it is to wait on. The
// client has its other volumes on the same connection, with up to 65,536 requests, so what waits leaves the connection's limits. Where too much waits
// already, an operation that cannot have been carried out (sent) ends.
func (c *call) hold(sent bool) bool {
	if c.sole {
		c.in.Pause() // and what it has in flight fits
	}
	if c.in.Hold(!sent && !c.sole) || sent || c.sole {
		return true
	}
	c.ended = true
	return false
}

// retryLater is the status for an operation without an outcome: the client asks again after a while, with a new request. So that is
// said only of what is over, here and at a node that its client may have left, and may be done twice: it might be a copy of one that
// was carried out, and whose answer was lost with an earlier connection or agent. Of all else the client hears nothing, and sends the
// same request again.
func (c *call) retryLater() nfs.NFSStatus {
	kind := c.op.Kind
	again := kind == volume.Write || kind == volume.SetAttr && c.op.Guard == nil
	c.silent = c.sole || kind.Mutates() && !(again && c.ended && !c.in.Fresh())
	return nfs.NFSStatusJukebox
}

// soleMount reports whether a client uses a connection for one mount only. libnfs (QEMU's client) does, and says who it is
// (its lib/init.c). It also takes NFS3ERR_JUKEBOX for a failure, so it never hears that: while it waits its connection is not
// read on.
func soleMount(cred *rpc.Cred) bool {
	return string(cred.Machine) == "libnfs"
}

// FNV-1a, 64 bits; here over words, and the same on every node and in every release.
const (
	fnvBasis = 0xcbf29ce484222325
	fnvPrime = 0x100000001b3
)

// requestID names a request so that its copies have the same name, also after a restart of this agent: most clients keep their source
// port and xid when they reconnect. One of another host may reconnect to another node, where the address that it uses has moved.
func requestID(node uint16, in *rpc.Call) volume.RequestID {
	addr := in.Remote.Addr()
	client := uint64(fnvBasis)
	for _, v := range addr.As16() {
		client = (client ^ uint64(v)) * fnvPrime
	}
	client = (client ^ uint64(in.Port)) * fnvPrime
	if addr.IsLoopback() { // each node has such clients
		client = (client ^ uint64(node)) * fnvPrime
	}
	return volume.RequestID{Client: client, XID: in.XID, Sum: in.Sum}
}

// sendWcc answers with a status and a file's attributes around the operation.
func (c *call) sendWcc(status nfs.NFSStatus, change *volume.WCC) rpc.AcceptStat {
	res := nfs3.WccRes{Status: status, Wcc: wccOf(c.vol, change)}
	c.out.Body = res.Append(c.out.Body)
	return rpc.Success
}

// send answers with r.
func (c *call) send(r interface{ Append([]byte) []byte }) rpc.AcceptStat {
	c.out.Body = r.Append(c.out.Body)
	return rpc.Success
}
