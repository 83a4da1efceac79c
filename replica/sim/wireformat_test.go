package sim

import (
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group"
)

// The numbers of replica/group/calls.go and references.go. They are part of the protocol, so they never change.
const (
	callDo, callDoCopied, callKeep = 1, 28, 29
	callRelay, callStage           = 31, 33
	statusDone, statusReferenced   = 0, 3
	copiedWriteBytes               = 24
	entryReference                 = 100
)

// forwardedOperation returns the encoded operation in a call, or nil if it is another kind of call.
func forwardedOperation(request []byte) []byte {
	switch request[0] {
	case callDo:
		return request[group.CallHeadBytes:]
	case callDoCopied:
		return request[group.CallHeadBytes+copiedWriteBytes:]
	}
	return nil
}

func isReference(e *raftpb.Entry) bool { return e.GetType() == entryReference }
