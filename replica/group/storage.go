package group

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/wal"
)

// storage implements raft.Storage on top of the group's log and state machine.
type storage struct {
	*wal.Group
	sm          StateMachine
	redeem      func([]*raftpb.Entry) error
	isCommitted func(index uint64) bool

	outlines bool // Raft needs only the types of entries, not their data (Group.startCampaign)
	applies  bool // Raft is reading entries to apply them, not to send them
}

// InitialState returns the state that was durable at the last stop. The commit index is persisted
// only with later log writes, so it may lag behind the checkpoint. The checkpoint holds only
// committed entries, so the higher of the two indexes is used.
func (s *storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	hs := s.HardState()
	if hs == nil {
		hs = &raftpb.HardState{}
	}
	index, _ := s.sm.Applied()
	hs = &raftpb.HardState{Term: new(hs.GetTerm()), Vote: new(hs.GetVote()),
		Commit: new(max(hs.GetCommit(), index))}
	cs := &raftpb.ConfState{}
	if err := proto.Unmarshal(s.sm.Conf(), cs); err != nil {
		return nil, nil, fmt.Errorf("decode the saved configuration: %w", err)
	}
	return hs, cs, nil
}

// Snapshot returns a snapshot for a member whose next entry has been compacted. The cluster's state
// is included in the snapshot. A volume's state is fetched separately (resync.go).
func (s *storage) Snapshot() (*raftpb.Snapshot, error) {
	var data []byte
	index, term, conf := s.sm.Position()
	if sn, ok := s.sm.(snapshotter); ok {
		data, index, term, conf = sn.Snapshot()
	}
	cs := &raftpb.ConfState{}
	if err := proto.Unmarshal(conf, cs); err != nil {
		return nil, fmt.Errorf("decode the configuration: %w", err)
	}
	return &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{
		ConfState: cs, Index: new(index), Term: new(term)}}, nil
}

// Configuration returns the encoded configuration of a group with the given voters, in the format
// of StateMachine.Conf.
func Configuration(voters ...uint64) []byte {
	conf, err := proto.Marshal(&raftpb.ConfState{Voters: voters})
	if err != nil {
		panic("encode a configuration: " + err.Error()) // cannot happen: it holds only numbers
	}
	return conf
}
