package group

import (
	"context"
	"encoding/binary"
)

// IsConfirmedLeader reports whether another node leads a group, and a majority has confirmed that
// during the call. That node then has every entry that the group has acknowledged.
func IsConfirmedLeader(ctx context.Context, net Network, node, group uint64) bool {
	answer, err := net.Call(ctx, node, binary.LittleEndian.AppendUint64([]byte{callIndex}, group))
	return err == nil && len(answer) >= answerHeadBytes && answer[0] == statusDone
}
