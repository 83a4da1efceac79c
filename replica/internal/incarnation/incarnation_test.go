package incarnation

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/transport"
)

// openStore is a start of a node on a disk.
func openStore(t *testing.T, fsys disk.FS) *store {
	t.Helper()
	k := &store{}
	if err := k.open(fsys); err != nil {
		t.Fatal(err)
	}
	return k
}

// Goal: a directory knows its own incarnations, those before it was backed up, and after a loss whatever was lost; it does not know one that began
// after the backup it comes from, however often it was started since.
func TestFile(t *testing.T) {
	var l incarnationFile
	l.First = 1
	for range 3 {
		l.begin()
	}
	old := l.clone()
	first, last := incarnation{1, l.IDs[0]}, l.now()
	l.begin()
	later := l.now()
	for _, met := range []incarnation{{}, first, last, later} {
		if !l.had(met) {
			t.Errorf("incarnation %d is not known", met.Number)
		}
	}
	for range 3 {
		old.begin()
		if old.had(later) || !old.had(last) {
			t.Fatalf("restored, at incarnation %d: the lost one known %t, the one before the backup %t", old.now().Number, old.had(later), old.had(last))
		}
	}
	far := incarnation{old.now().Number + 5, 7}
	old.lose(far, 9)
	if !old.had(far) || old.now().Number != far.Number+1 || old.lossOf(cluster.Group) != 9 || old.lossOf(77) != 9 {
		t.Errorf("after the loss: %+v", old)
	}
	old.Regained = []uint64{77}
	if old.lossOf(77) != 0 || old.lossOf(78) != 9 {
		t.Errorf("group 77 has come back: %+v", old)
	}
	for _, gap := range []uint64{2, maxIncarnations + 2, 1 << 60} {
		next := old.clone()
		next.lose(incarnation{next.now().Number + gap, 5}, 1)
		for range 2 * maxIncarnations {
			next.begin()
		}
		if len(next.IDs) > maxIncarnations || !next.had(next.now()) || !next.had(first) || next.had(incarnation{next.now().Number + 1, 5}) {
			t.Errorf("a gap of %d: %d incarnations are kept, from %d on", gap, len(next.IDs), next.First)
		}
	}
}

// Goal: what was noted is there after a loss of power; what could not be written does not count as noted; a damaged file is that of a node without a past, one of a newer
// version is refused.
func TestFile_OnDisk(t *testing.T) {
	mem := disk.NewMem(1)
	k := openStore(t, mem.FS())
	now := incarnation{4, 44}
	if err := k.meet(2, now, []uint64{2}); err != nil {
		t.Fatal(err)
	}
	mem.OnOp(func(op, _ string, _, _ int64) error {
		if op == "write" {
			return syscall.ENOSPC
		}
		return nil
	})
	for range 2 {
		if err := k.meet(3, incarnation{5, 55}, nil); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), datadir.IncarnationsFile) {
			t.Errorf("a full disk: %v", err)
		}
	}
	mem.OnOp(nil)
	mem.Crash()
	again := openStore(t, mem.FS())
	if again.incarnationFile.Met[2] != now || again.incarnationFile.Met[3] != (incarnation{}) || again.incarnationFile.now().Number != 2 || !again.incarnationFile.had(k.incarnationFile.now()) {
		t.Errorf("after a loss of power: %+v", again.incarnationFile)
	}
	for text, want := range map[string]string{"{": "", "": "", `{"format":9,"first":1,"ids":[1]}`: "format 9"} {
		if err := disk.ReplaceFile(mem.FS(), datadir.IncarnationsFile, []byte(text)); err != nil {
			t.Fatal(err)
		}
		k := &store{}
		err := k.open(mem.FS())
		if want == "" && (err != nil || k.incarnationFile.now().Number != 1) || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %v, %+v", text, err, k.incarnationFile)
		}
	}
}

// recorder is a network that keeps what is sent.
type recorder struct {
	types []raftpb.MessageType
}

func (h *recorder) Send(_ uint64, ms []transport.Message) bool {
	for _, m := range ms {
		h.types = append(h.types, m.Raft.GetType())
	}
	return false
}

// Goal: nothing of Raft's goes to a node that is not connected or has not been told this one's incarnation; what waits leaves then, in its order, but for
// entries. A new connection starts over.
func TestHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &recorder{}
		i := newHandshake(net.Send)
		defer i.stop()
		send := func(kind raftpb.MessageType, entries ...*raftpb.Entry) bool {
			return i.Send(2, []transport.Message{{Raft: &raftpb.Message{Type: kind.Enum(), Entries: entries}}})
		}
		if !send(raftpb.MsgVote) {
			t.Error("taken for a node that is not connected")
		}
		for range 2 {
			net.types = nil
			told := make(chan struct{})
			i.begin(2, func(context.Context) bool { <-told; return true })
			if send(raftpb.MsgHeartbeatResp) || !send(raftpb.MsgApp, &raftpb.Entry{}) || send(raftpb.MsgVoteResp) || len(net.types) > 0 {
				t.Errorf("sent before it was introduced: %v", net.types)
			}
			close(told)
			synctest.Wait()
			send(raftpb.MsgApp, &raftpb.Entry{})
			if want := []raftpb.MessageType{raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp, raftpb.MsgApp}; !slices.Equal(net.types, want) {
				t.Errorf("sent %v, want %v", net.types, want)
			}
			i.end(2)
		}
	})
}
