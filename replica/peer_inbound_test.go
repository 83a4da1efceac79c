package replica

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/transport"
)

// Goal: the clock is read once for all messages that came together and ask for it, and not for others.
func TestNode_ReadsClockOnce(t *testing.T) {
	for kind, want := range map[raftpb.MessageType]int{raftpb.MsgHeartbeat: 1, raftpb.MsgHeartbeatResp: 1, raftpb.MsgVote: 0, raftpb.MsgAppResp: 0} {
		reads := 0
		n := &Node{id: 1, replicas: &local.Table{}, peers: peers.New(peers.Config{}), opt: Options{Clock: func() time.Duration { reads++; return time.Hour }}}
		var ms []transport.Message
		for i := range uint64(100) {
			ms = append(ms, transport.Message{Group: i, Raft: &raftpb.Message{Type: kind.Enum(), From: proto.Uint64(2), To: proto.Uint64(1)}})
		}
		n.Raft(2, ms)
		if reads != want {
			t.Errorf("100 messages %s: %d readings, want %d", kind, reads, want)
		}
	}
}
