package nfsgw

import (
	"context"
	"errors"
	"strings"

	nfs "github.com/willscott/go-nfs"

	"trinas/replica/volume"
)

// These checks are the gateway's, and not the volume's, because replicas of all releases must apply an
// entry alike.

// reservedPrefix begins the names of the files in which the agent keeps its records.
const reservedPrefix = ".trinas-"

// protect refuses what only root may do, whatever the permissions of the directory.
func (c *call) protect(ctx context.Context) nfs.NFSStatus {
	switch {
	case c.op.Cred.UID == 0 || !c.op.Kind.Mutates():
		return nfs.NFSStatusOk
	case strings.HasPrefix(c.op.Name, reservedPrefix), strings.HasPrefix(c.op.Name2, reservedPrefix):
		return nfs.NFSStatusPerm
	case c.op.Kind == volume.Link:
		return c.mayLink(ctx)
	}
	return nfs.NFSStatusOk
}

// mayLink is Linux's may_linkat with fs.protected_hardlinks (proc_sys_fs(5)): another user's file must
// be regular, readable and writable, and must not change the IDs of a process that runs it.
func (c *call) mayLink(ctx context.Context) nfs.NFSStatus {
	const (
		readAndModify = 0x01 | 0x04 // RFC 1813 §3.3.4
		setUID        = 0o4000
		setGID        = 0o2010 // with the group's right to execute
	)
	backend := c.server.backend
	ask := volume.Op{Kind: volume.Access, File: c.op.File, Gen: c.op.Gen, Cred: c.op.Cred, Node: backend.Node(), Count: readAndModify, OnHold: c.onHold}
	var res volume.Result
	switch err := backend.Do(ctx, c.vol, &ask, &res); {
	case err != nil && c.server.noVolume != nil && errors.Is(err, c.server.noVolume):
		return nfs.NFSStatusStale
	case err != nil:
		return c.retryLater()
	case res.Err != volume.OK:
		return statusOf(res.Err)
	}
	file := &res.Obj.After
	if file.UID == ask.Cred.UID || file.Type == volume.Regular && res.Access == readAndModify && file.Mode&setUID == 0 && file.Mode&setGID != setGID {
		return nfs.NFSStatusOk
	}
	return nfs.NFSStatusPerm
}
