package drive

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

const (
	modelSectors = 256
	blockSectors = 8
)

// Goal: the contract of a disk's cache. A running guest reads what it has written last, or gets an error. The volume,
// and so each snapshot, always has every sector as of its last FLUSH or later. A fenced cache changes nothing.
//
// Method: a guest with four queues uses a real server and volume, and reconnects as QEMU does. Requests to the volume
// are delayed, lose their answers and arrive late. The agent is killed and restarted, and the volume fills up. The disk
// is detached, written by another guest, and attached again. A run ends
// with a FLUSH, with fencing, or with the removal of the cache's file.
func TestCache_Model(t *testing.T) {
	t.Parallel()
	seeds.Each(t, 6, 30, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			m := newCacheModel(t, seed)
			defer time.Sleep(time.Minute) // for late requests
			defer func() { m.stopAgent(false) }()
			m.runWithFaults()
			for range 3 {
				m.lendDisk()
				m.runWithFaults()
			}
			m.loseAnswerWhileIdle()
			[]func(){m.endFlushed, m.endFenced, m.endWithoutFile}[seed%3]()
		})
	})
}

func (m *cacheModel) runWithFaults() {
	var queues sync.WaitGroup
	var over atomic.Bool
	for range 4 {
		queues.Go(func() {
			for !over.Load() && !m.t.Failed() {
				m.request()
			}
		})
	}
	for range 6 {
		m.pause(100 * time.Millisecond)
		m.fault()
	}
	over.Store(true)
	queues.Wait()
}

// lendDisk detaches the disk on a full volume. QEMU ignores the failure of its last FLUSH, and its DISC may find no agent.
// The image stays active here, while a guest on another node overwrites it. The disk is then attached again.
func (m *cacheModel) lendDisk() {
	time.Sleep(time.Minute)
	m.flush()
	m.full.Store(true)
	m.change(0, blockSectors, false, 0)
	if err := m.send(flushRequest); !errors.Is(err, syscall.ENOSPC) {
		m.t.Errorf("a FLUSH on a full volume returns %v", err)
	}
	if m.intN(2) == 0 {
		m.stopAgent(false)
		m.server, m.export = New(m, m.opt), CachedName("vms/disk")
	} else {
		m.disconnect()
		c := connect(m.t, m.server)
		c.peer = peerOf(c.far)
		m.overSocket.Store(true)
		c.serveCommands(m.t, m.export, nbdFlush)
		m.overSocket.Store(false)
		if m.export != exportOf070 {
			m.export = CachedName("vms/disk")
		}
	}
	m.full.Store(false)
	m.version++
	other := &node{shared: m.shared, number: 2}
	other.activate(m.file, m.number)
	other.must(volume.Op{Kind: volume.Write, File: m.file.File, Gen: m.file.Gen, Data: sectorsOf(m.version, modelSectors)})
	for i := range m.sectors {
		s := &m.sectors[i]
		s.history, s.acknowledged, s.flushed = []uint32{m.version}, 0, 0
	}
	m.pause(time.Hour)
	if err := m.server.BeforeActivation(context.Background(), "vms/disk"); err != nil {
		m.t.Error(err)
	}
	m.flush()
	m.checkVolume()
}

// exportOf070 is what the plugin of release 0.7.0 gives to every block device. Each run begins with it.
const exportOf070 = WriteBackPrefix + "vms/disk"

type cacheModel struct {
	*node
	export         string
	overSocket     atomic.Bool // no answer is lost, and lookups take no time: none passes while a socket is read
	file           volume.Attr
	opt            Options
	full           atomic.Bool
	loseNextAnswer atomic.Bool

	connecting chan struct{} // a lock that lets virtual time pass; for server and link
	server     *Server
	link       *modelLink

	mu      sync.Mutex
	rng     *rand.Rand
	version uint32
	sectors [modelSectors]struct {
		history               []uint32 // the versions that were sent; 0 stands for zeros
		acknowledged, flushed int      // indexes into history
		busy                  bool     // a guest's requests do not overlap
	}
}

// modelLink is one connection.
type modelLink struct {
	*client
	export   nbd.Export
	ctx      context.Context
	cancel   context.CancelFunc
	requests sync.WaitGroup
}

func newCacheModel(t *testing.T, seed uint64) *cacheModel {
	m := &cacheModel{node: &node{shared: newShared(t), number: 1}, rng: rand.New(rand.NewPCG(seed, 0)), connecting: make(chan struct{}, 1)}
	m.file, m.export = m.image("disk", modelSectors*sectorBytes), exportOf070
	m.activate(m.file)
	for i := range m.sectors {
		m.sectors[i].history = []uint32{0}
	}
	m.opt = Options{HoldersFile: filepath.Join(t.TempDir(), "holders"), CacheBytes: 100 << 10 << m.intN(6)}
	m.server = New(m, m.opt)
	return m
}

func (m *cacheModel) intN(n int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rng.IntN(n)
}

func (m *cacheModel) pause(most time.Duration) { time.Sleep(time.Duration(m.intN(int(most)))) }

// Do is the unreliable way to the volume.
func (m *cacheModel) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	if !op.Kind.Mutates() {
		if !m.overSocket.Load() {
			m.pause(time.Millisecond)
			defer m.pause(10 * time.Millisecond)
		}
		return m.node.Do(ctx, vol, op, res)
	}
	sent, answer, unanswered := *op, make(chan volume.Result, 1), m.loseNextAnswer.Swap(false) || m.intN(200) == 0 && !m.overSocket.Load()
	sent.Data, sent.Room = slices.Clone(op.Data), nil
	go func() {
		if m.pause(10 * time.Millisecond); unanswered {
			time.Sleep(againAfter)
			m.pause(300 * time.Millisecond)
		}
		result := volume.Result{Err: volume.ENOSPC}
		if !m.full.Load() {
			if err := m.node.Do(ctx, vol, &sent, &result); err != nil {
				m.t.Error(err)
			}
		}
		m.pause(10 * time.Millisecond)
		answer <- result
	}()
	if unanswered {
		return replica.ErrClosed
	}
	select {
	case *res = <-answer:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *cacheModel) lock() (unlock func()) {
	m.connecting <- struct{}{}
	return func() { <-m.connecting }
}

func (l *modelLink) close() {
	l.cancel()
	l.requests.Wait()
	_ = l.export.Close()
}

func (m *cacheModel) disconnect() {
	if m.link != nil {
		m.link.close()
		m.link = nil
	}
}

func (m *cacheModel) connect() {
	l := &modelLink{client: connect(m.t, m.server)}
	l.peer = peerOf(l.far)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	var err error
	if l.export, _, err = l.Open(l.ctx, m.export); err != nil {
		panic(err)
	}
	m.link = l
}

// send repeats a request on new connections until it has an answer.
func (m *cacheModel) send(request func(context.Context, nbd.Export) error) error {
	for failed := (*modelLink)(nil); ; {
		unlock := m.lock()
		if m.link == nil || m.link == failed {
			m.disconnect()
			m.connect()
		}
		l := m.link
		l.requests.Add(1)
		unlock()
		err := request(l.ctx, l.export)
		if l.requests.Done(); l.ctx.Err() == nil && !errors.Is(err, nbd.ErrNoReply) {
			return err
		}
		failed = l
	}
}

// sendAndResume is send for a guest that pauses while its volume is full.
func (m *cacheModel) sendAndResume(request func(context.Context, nbd.Export) error) {
	err := m.send(request)
	for ; errors.Is(err, syscall.ENOSPC); err = m.send(request) {
		time.Sleep(20 * time.Millisecond)
	}
	if err != nil {
		m.t.Errorf("the guest got the error %v", err)
	}
}

func (m *cacheModel) stopAgent(orderly bool) {
	m.server.mu.Lock()
	m.server.closing = orderly
	m.server.mu.Unlock()
	m.disconnect()
	if err := m.server.Shutdown(context.Background()); err != nil || m.server.cacheBudget.UsedBytes() != 0 {
		m.t.Errorf("stop: %v, with %d bytes in use", err, m.server.cacheBudget.UsedBytes())
	}
}

func (m *cacheModel) fault() {
	defer m.lock()()
	m.full.Store(m.intN(5) == 0)
	time.AfterFunc(100*time.Millisecond, func() { m.full.Store(false) })
	switch kind := m.intN(8); {
	case kind < 3:
		m.stopAgent(kind == 0)
		m.server = New(m, m.opt)
	case kind == 3:
		m.disconnect()
	case kind == 4 && m.link != nil: // the client reconnects before the server has noticed that it hung up
		m.link.far.Close()
		time.AfterFunc(30*time.Millisecond, m.link.close)
		m.connect()
	}
}

func sectorsOf(version uint32, count int) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint32(nil, version), count*sectorBytes/4)
}

// reserve marks sectors as busy, unless one is.
func (m *cacheModel) reserve(first, count int, busy bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range count {
		if m.sectors[first+i].busy == busy {
			return false
		}
	}
	for i := range count {
		m.sectors[first+i].busy = busy
	}
	return true
}

func (m *cacheModel) request() {
	m.pause(3 * time.Millisecond)
	unit := []int{1, blockSectors, blockSectors, blockSectors}[m.intN(4)]
	first, count := m.intN(modelSectors/unit-2)*unit, (1+m.intN(3))*unit
	if !m.reserve(first, count, true) {
		return
	}
	defer m.reserve(first, count, false)
	switch kind := m.intN(20); {
	case kind == 0:
		m.flush()
	case kind < 3:
		m.change(first, count, kind == 1, nbd.FUA)
	case kind < 13:
		m.change(first, count, false, 0)
	default:
		if err := m.read(first, count); err != nil {
			m.t.Errorf("a read has failed: %v", err)
		}
	}
	m.checkVolume()
}

func (m *cacheModel) change(first, count int, zero bool, how nbd.Flags) {
	m.mu.Lock()
	m.version++
	version := m.version
	if zero {
		version = 0
	}
	sectors := m.sectors[first : first+count]
	for i := range sectors {
		sectors[i].history = append(sectors[i].history, version)
	}
	m.mu.Unlock()
	m.sendAndResume(func(ctx context.Context, e nbd.Export) error {
		if zero {
			return e.Zero(ctx, int64(first*sectorBytes), int64(count*sectorBytes), how)
		}
		p := sectorsOf(version, count)
		defer clear(p) // the server reuses its buffers
		return e.Write(ctx, int64(first*sectorBytes), p, nil, how)
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range sectors {
		if sectors[i].acknowledged++; how&nbd.FUA != 0 {
			sectors[i].flushed = sectors[i].acknowledged
		}
	}
}

func flushRequest(ctx context.Context, e nbd.Export) error { return e.Flush(ctx) }

func (m *cacheModel) flush() {
	m.mu.Lock()
	before := m.sectors
	m.mu.Unlock()
	m.sendAndResume(flushRequest)
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.sectors {
		m.sectors[i].flushed = max(m.sectors[i].flushed, before[i].acknowledged)
	}
}

// read fails the test for wrong bytes, and returns an error that the guest gets.
func (m *cacheModel) read(first, count int) error {
	p := make([]byte, count*sectorBytes)
	if err := m.send(func(ctx context.Context, e nbd.Export) error { return e.Read(ctx, int64(first*sectorBytes), p) }); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, s := range m.sectors[first : first+count] {
		if got := p[i*sectorBytes:][:sectorBytes]; !bytes.Equal(got, sectorsOf(s.history[s.acknowledged], 1)) {
			m.t.Errorf("the guest reads version %d of sector %d, and has written %v", binary.LittleEndian.Uint32(got), first+i, s.history)
			break
		}
	}
	return nil
}

func (m *cacheModel) checkVolume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	stored := m.content(m.file)
	for i, s := range m.sectors {
		if got := binary.LittleEndian.Uint32(stored[i*sectorBytes:]); !slices.Contains(s.history[s.flushed:], got) {
			m.t.Errorf("the volume has version %d of sector %d, want one of %v", got, i, s.history[s.flushed:])
			return
		}
	}
}

// loseAnswerWhileIdle gives a cached write an unknown outcome while no request waits for it, and then overwrites it.
func (m *cacheModel) loseAnswerWhileIdle() {
	m.flush()
	m.loseNextAnswer.Store(true)
	m.change(0, blockSectors, false, 0)
	time.Sleep(againAfter + 5*time.Millisecond)
	m.change(0, blockSectors, false, 0)
	m.flush()
	time.Sleep(time.Minute)
	m.checkVolume()
}

func (m *cacheModel) endFlushed() {
	if err, used := m.read(0, modelSectors), m.server.Stats().WriteCacheBytes; err != nil || used != 0 {
		m.t.Errorf("after the last FLUSH: %v, and %d bytes in use", err, used)
	}
}

// killWithCachedWrite stops the agent while a write is only in its cache.
func (m *cacheModel) killWithCachedWrite() {
	m.flush()
	m.change(0, blockSectors, false, 0)
	m.stopAgent(false)
}

// expectErrors also restarts the agent, which must not forget the loss.
func (m *cacheModel) expectErrors() {
	for range 2 {
		if flush, read := m.send(flushRequest), m.read(0, blockSectors); !errors.Is(flush, syscall.EIO) || !errors.Is(read, syscall.EIO) {
			m.t.Errorf("with a lost cache, a FLUSH returns %v and a read %v", flush, read)
		}
		m.stopAgent(false)
		m.server = New(m, m.opt)
	}
}

func (m *cacheModel) endFenced() {
	m.killWithCachedWrite()
	other, newer := &node{shared: m.shared, number: 2}, sectorsOf(1<<30, modelSectors)
	other.activate(m.file)
	other.must(volume.Op{Kind: volume.Write, File: m.file.File, Gen: m.file.Gen, Data: newer})
	if m.server = New(m, m.opt); m.intN(2) == 0 {
		m.expectErrors()
	}
	if err := m.server.BeforeActivation(context.Background(), "vms/disk"); err != nil {
		m.t.Error(err)
	}
	m.activate(m.file)
	if m.expectErrors(); !bytes.Equal(m.content(m.file), newer) {
		m.t.Error("a fenced cache has overwritten newer data")
	}
}

func (m *cacheModel) endWithoutFile() {
	m.killWithCachedWrite()
	for h := range m.server.caches {
		if err := os.Remove(m.server.cachePath(h)); err != nil {
			m.t.Error(err)
		}
	}
	m.server = New(m, m.opt)
	m.expectErrors()
}
