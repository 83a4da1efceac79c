package sim

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw"
	"trinas/nfsgw/nfs3"
	"trinas/nfsgw/rpc"
	"trinas/replica"
	"trinas/replica/volume"
)

// gateways are the nodes' NFS servers, as their agents run them. Each ends with its node.
type gateways struct {
	rpc    rpc.Options
	mu     sync.Mutex
	byNode map[uint64]*gateway
	ending sync.WaitGroup
}

type gateway struct {
	node   *replica.Node
	server *nfsgw.Server
	door   door
}

// door is a listener in memory.
type door struct {
	visitors chan net.Conn
	closed   chan struct{}
	once     *sync.Once
}

func (d door) Accept() (net.Conn, error) {
	select {
	case nc := <-d.visitors:
		return nc, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

func (d door) Close() error {
	d.once.Do(func() { close(d.closed) })
	return nil
}

func (d door) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 2049} }

// from is a server's end of a connection, whose other end has an address.
type from struct {
	net.Conn
	client *net.TCPAddr
}

func (f from) RemoteAddr() net.Addr { return f.client }

// allowEverybody lets all hosts use volume v, as root.
func (c *Cluster) allowEverybody() {
	c.must(c.Node(1).Allow(context.Background(), "v", volume.Rule{Client: netip.MustParsePrefix("0.0.0.0/0"), Squash: volume.SquashNone}))
}

// watch keeps the gateways in step with the nodes.
func (g *gateways) watch(c *Cluster) {
	g.byNode = map[uint64]*gateway{}
	c.changed = g.set
	for i := range c.nodes {
		g.set(uint64(i+1), c.Node(uint64(i+1)))
	}
}

// set starts a node's gateway, or ends it as the end of its process does.
func (g *gateways) set(id uint64, n *replica.Node) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if old := g.byNode[id]; old != nil {
		delete(g.byNode, id)
		g.ending.Go(func() {
			now, cancel := context.WithCancel(context.Background())
			cancel()
			_ = old.server.Shutdown(now)
		})
	}
	if n == nil {
		return
	}
	d := door{visitors: make(chan net.Conn), closed: make(chan struct{}), once: new(sync.Once)}
	s, err := nfsgw.Listen(n, nfsgw.Options{Listeners: []net.Listener{d}, NoVolume: replica.ErrNoVolume, RPC: g.rpc})
	if err != nil {
		panic(err) // there is nothing to fail
	}
	g.byNode[id] = &gateway{node: n, server: s, door: d}
}

// connect connects a client to a node; nil while that is down.
func (g *gateways) connect(id uint64, client *net.TCPAddr) *wire {
	g.mu.Lock()
	at := g.byNode[id]
	g.mu.Unlock()
	if at == nil {
		return nil
	}
	ours, theirs := net.Pipe()
	select {
	case at.door.visitors <- from{theirs, client}:
	case <-at.door.closed:
		return nil
	}
	w := &wire{nc: ours, out: make(chan []byte, 1000), gone: make(chan struct{}), pending: map[uint32]chan []byte{}}
	go w.write()
	go w.read()
	return w
}

// wire is a client's end of a connection. What is sent waits there until the server reads it.
type wire struct {
	nc   net.Conn
	out  chan []byte
	gone chan struct{} // closed when the connection is

	mu      sync.Mutex
	pending map[uint32]chan []byte // who waits for an answer, by xid
}

func (w *wire) write() {
	for {
		select {
		case b := <-w.out:
			if _, err := w.nc.Write(b); err != nil {
				return
			}
		case <-w.gone:
			return
		}
	}
}

func (w *wire) read() {
	defer close(w.gone)
	in := bufio.NewReader(w.nc)
	for {
		var mark [4]byte
		if _, err := io.ReadFull(in, mark[:]); err != nil {
			return
		}
		answer := make([]byte, binary.BigEndian.Uint32(mark[:])&^(1<<31))
		if _, err := io.ReadFull(in, answer); err != nil {
			return
		}
		w.mu.Lock()
		if to := w.pending[binary.BigEndian.Uint32(answer)]; to != nil && len(to) == 0 { // else it has been answered
			to <- answer[24:]
		}
		w.mu.Unlock()
	}
}

// errUnanswered: no answer came in time, or the connection was lost.
var errUnanswered = errors.New("no answer")

// ask sends a call, and waits for the answer to it, or to a copy that was sent before. Any number of goroutines may ask.
func (w *wire) ask(call []byte, wait time.Duration) (results []byte, err error) {
	xid, answer := binary.BigEndian.Uint32(call[4:]), make(chan []byte, 1)
	w.mu.Lock()
	w.pending[xid] = answer
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		delete(w.pending, xid)
		w.mu.Unlock()
	}()
	w.out <- call
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case results := <-answer:
		return results, nil
	case <-w.gone:
	case <-timer.C:
	}
	return nil, errUnanswered
}

// callOf is an operation as an NFS call, with its record mark.
func callOf(vol volume.ID, xid uint32, op *volume.Op) []byte {
	handle := func(f volume.FileID, gen uint32) []byte {
		return nfs3.Handle{Volume: uint64(vol), File: uint64(f), Gen: gen}.Bytes()
	}
	fh, to := handle(op.File, op.Gen), nfs3.NameArgs{FH: handle(op.File2, op.Gen2), Name: op.Name2}
	name := nfs3.NameArgs{FH: fh, Name: op.Name}
	var proc nfs.NFSProcedure
	var args nfs3.Args
	switch op.Kind {
	case volume.Read:
		proc, args = nfs.NFSProcedureRead, &nfs3.ReadArgs{FH: fh, Offset: op.Offset, Count: op.Count}
	case volume.Write:
		proc, args = nfs.NFSProcedureWrite, &nfs3.WriteArgs{FH: fh, Offset: op.Offset, Data: op.Data}
	case volume.Lookup:
		proc, args = nfs.NFSProcedureLookup, &name
	case volume.Create:
		proc, args = nfs.NFSProcedureCreate, &nfs3.CreateArgs{NameArgs: name, How: nfs3.CreateHow(op.How), Set: nfs3.SetAttrs{Mode: op.Set.Mode}}
	case volume.Remove:
		proc, args = nfs.NFSProcedureRemove, &name
	case volume.Rename:
		proc, args = nfs.NFSProcedureRename, &nfs3.RenameArgs{From: name, To: to}
	case volume.Link:
		proc, args = nfs.NFSProcedureLink, &nfs3.LinkArgs{FH: fh, To: to}
	}
	b := make([]byte, 4)
	for _, v := range []uint32{xid, 0, 2, nfs3.Program, nfs3.Version, uint32(proc), rpc.AuthSys, 20, 0, 0, 0, 0, 0, 0, 0} {
		b = rpc.AppendUint32(b, v)
	}
	b = args.Append(b)
	binary.BigEndian.PutUint32(b, 1<<31|uint32(len(b)-4))
	return b
}

// resultOf is what the results of an operation's call say: its outcome, the file that was found or made, what was read.
func resultOf(op *volume.Op, results []byte) (status nfs.NFSStatus, res volume.Result) {
	found := func(fh []byte) {
		if h, err := nfs3.ParseHandle(fh); err == nil {
			res.Obj.After.File, res.Obj.After.Gen = volume.FileID(h.File), h.Gen
		}
	}
	switch op.Kind {
	case volume.Read:
		var r nfs3.ReadRes
		_ = r.Decode(results)
		res.Data = r.Data
	case volume.Lookup:
		var r nfs3.LookupRes
		_ = r.Decode(results)
		found(r.FH)
	case volume.Create:
		var r nfs3.CreateRes
		_ = r.Decode(results)
		found(r.FH)
	}
	switch status = nfs.NFSStatus(binary.BigEndian.Uint32(results)); status {
	case nfs.NFSStatusStale:
		res.Err = volume.ESTALE
	default:
		res.Err = volume.Errno(status) // the others that clients meet have Linux' numbers
	}
	return status, res
}
