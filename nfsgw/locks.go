package nfsgw

import (
	"context"

	"trinas/nfsgw/rpc"
)

// The lock manager, NLM version 4, which clients of NFSv3 find beside it (XNFS, X/Open, chapter 14).
const (
	lockProgram = 100021
	lockVersion = 4

	lockUnlock         = 4   // the last procedure of those that clients wait for
	lockDeniedNoLocks  = 2   // NLM4_DENIED_NOLOCKS
	maxLockCookieBytes = 512 // Linux's have 4
)

// handleLocks refuses TEST, LOCK, CANCEL and UNLOCK, because the gateway keeps no locks. The program that
// wants a lock then gets ENOLCK. Without a lock manager it would hang, because a Linux client retries forever
// (seen with 6.1: flock, qemu-img create).
//
// The node's own kernel needs a lock manager too while it has NFS mounts with locks from elsewhere: rpcbind then names that to
// all, and it takes the place of ours when it starts (seen with 6.1). So rpcbind is only asked to take ours, which it does if it
// has none, and never to forget it, which could be the kernel's (rpc.Service, Spare). On such a node the lock of a host that
// was mounted without nolock hangs as before.
func handleLocks(_ context.Context, in *rpc.Call, out *rpc.Reply) rpc.AcceptStat {
	if in.Proc > lockUnlock {
		return rpc.ProcUnavail
	}
	d := rpc.NewDecoder(in.Args)
	cookie := d.Opaque(maxLockCookieBytes)
	if d.Err() != nil {
		return rpc.GarbageArgs
	}
	out.Body = rpc.AppendUint32(rpc.AppendOpaque(out.Body, cookie), lockDeniedNoLocks)
	return rpc.Success
}
