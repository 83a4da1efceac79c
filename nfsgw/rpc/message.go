package rpc

import (
	"encoding/binary"
	"net/netip"
)

// Version is the version of the RPC protocol (RFC 5531 §9).
const Version = 2

// Message and reply kinds (RFC 5531 §9).
const (
	msgCall       = 0
	msgReply      = 1
	replyAccepted = 0
	replyDenied   = 1
	rpcMismatch   = 0
	authError     = 1
)

// AcceptStat is the outcome of an accepted call (RFC 5531 §9, accept_stat).
type AcceptStat uint32

const (
	Success      AcceptStat = 0 // the procedure ran; its own status is in the results
	ProgUnavail  AcceptStat = 1 // the program is not served here
	ProgMismatch AcceptStat = 2 // this version of the program is not served
	ProcUnavail  AcceptStat = 3 // the program has no such procedure
	GarbageArgs  AcceptStat = 4 // the arguments cannot be decoded
	SystemErr    AcceptStat = 5 // the server failed

	// NoReply is not a status of the protocol. It makes the server send no reply, so the client
	// retransmits the call with the same XID. The handler's work must have ended when it returns
	// NoReply, and may have taken effect.
	NoReply AcceptStat = 1 << 31
)

// AuthStat says why a call's credential was refused (RFC 5531 §9, auth_stat).
type AuthStat uint32

const (
	AuthBadCred      AuthStat = 1 // malformed, or of an unsupported flavor
	AuthRejectedCred AuthStat = 2 // the client must start a new session
	AuthBadVerf      AuthStat = 3 // malformed verifier
	AuthTooWeak      AuthStat = 5 // for security reasons: the source port is not privileged
)

// Authentication flavors (RFC 5531 §8.2).
const (
	AuthNone  = 0
	AuthSys   = 1
	AuthShort = 2
)

// Limits of credentials (RFC 5531 §8.2 and appendix A).
const (
	maxAuthBytes    = 400
	maxMachineBytes = 255
	MaxGroups       = 16
)

// Cred is a caller's identity. With AUTH_NONE everything but Flavor is zero.
type Cred struct {
	Flavor   uint32
	UID, GID uint32
	Groups   []uint32 // at most MaxGroups
	Machine  []byte   // the host name that the caller claims; aliases the record
}

// Call is one RPC call. The Call and the memory that it refers to are valid until its handler
// returns.
type Call struct {
	XID              uint32
	Prog, Vers, Proc uint32
	Sum              uint32 // a checksum; with the XID, it identifies a call and its retransmits
	Cred             Cred
	Args             []byte         // the procedure's arguments, undecoded
	Remote           netip.AddrPort // zero for clients without an IP address
	Port             uint16         // the source port of the first transmission, before any reconnect

	mem     []byte // the record's buffer, headroom included
	groups  [MaxGroups]uint32
	request *request // the request that contains this call
}

// Room returns the record's buffer from its start to the end of data, which must be a subslice of
// Args. At least Headroom bytes precede data. The handler may overwrite the whole result, which
// destroys Cred.Machine and the part of Args before data. Room returns nil if data is empty or not
// part of Args.
func (c *Call) Room(data []byte) []byte {
	at := cap(c.mem) - cap(data)
	if len(data) == 0 || at < Headroom || &c.mem[at] != &data[0] {
		return nil
	}
	return c.mem[:at+len(data)]
}

// verdict is the action that results from decoding a call's header.
type verdict uint8

const (
	verdictServe    verdict = iota
	verdictDrop             // not a call, so no reply is possible
	verdictMismatch         // another RPC version
	verdictAuth             // refused credential
)

// decode reads a call's header (RFC 5531 §9) and leaves the arguments in Args:
//
//	| xid 4 | CALL 4 | rpcvers 4 | prog 4 | vers 4 | proc 4 |
//	| cred flavor 4 | length 4 | body | verf flavor 4 | length 4 | body | args |
func (c *Call) decode(record []byte) (verdict, AuthStat) {
	d := NewDecoder(record)
	c.XID = d.Uint32()
	kind, version := d.Uint32(), d.Uint32()
	if d.Err() != nil || kind != msgCall {
		return verdictDrop, 0
	}
	if version != Version {
		return verdictMismatch, 0
	}
	c.Prog, c.Vers, c.Proc = d.Uint32(), d.Uint32(), d.Uint32()
	flavor, length := d.Uint32(), d.Uint32()
	if d.Err() != nil {
		return verdictDrop, 0
	}
	if length > maxAuthBytes {
		return verdictAuth, AuthBadCred
	}
	body := d.Fixed(int(length))
	if d.Err() != nil {
		return verdictDrop, 0
	}
	if stat := c.decodeCred(flavor, body); stat != 0 {
		return verdictAuth, stat
	}
	_, length = d.Uint32(), d.Uint32()
	if d.Err() == nil && length > maxAuthBytes {
		return verdictAuth, AuthBadVerf
	}
	d.Fixed(int(length))
	if d.Err() != nil {
		return verdictDrop, 0
	}
	c.Args = d.Rest()
	return verdictServe, 0
}

// decodeCred decodes a credential's body, and returns 0 if it is valid. The body of AUTH_SYS
// (RFC 5531 appendix A) is:
//
//	| stamp 4 | machine name <255> | uid 4 | gid 4 | gids <16> |
func (c *Call) decodeCred(flavor uint32, body []byte) AuthStat {
	c.Cred = Cred{Flavor: flavor}
	switch flavor {
	case AuthNone:
		return 0
	case AuthShort: // this server never issues shorthand credentials
		return AuthRejectedCred
	case AuthSys:
	default:
		return AuthBadCred
	}
	d := NewDecoder(body)
	d.Uint32()
	c.Cred.Machine = d.Opaque(maxMachineBytes)
	c.Cred.UID, c.Cred.GID = d.Uint32(), d.Uint32()
	n := d.Uint32()
	if n > MaxGroups {
		return AuthBadCred
	}
	for i := range c.groups[:n] {
		c.groups[i] = d.Uint32()
	}
	c.Cred.Groups = c.groups[:n:n]
	if d.End() != nil {
		return AuthBadCred
	}
	return 0
}

// markBytes and replyBytes are the record mark and the header of an accepted reply:
//
//	| mark 4 | xid 4 | REPLY 4 | ACCEPTED 4 | AUTH_NONE 4 | 0 4 | accept_stat 4 |
const (
	markBytes  = 4
	replyBytes = markBytes + 24
)

// putAccepted writes an accepted reply's header, without the mark, into b[4:28].
func putAccepted(b []byte, xid uint32, stat AcceptStat) {
	_ = b[replyBytes-1]
	binary.BigEndian.PutUint32(b[4:], xid)
	binary.BigEndian.PutUint32(b[8:], msgReply)
	binary.BigEndian.PutUint32(b[12:], replyAccepted)
	binary.BigEndian.PutUint64(b[16:], AuthNone) // the verifier: no flavor, no bytes
	binary.BigEndian.PutUint32(b[24:], uint32(stat))
}

// appendDenied appends a denied reply, without a record mark. It is either RPC_MISMATCH with the
// supported versions, or AUTH_ERROR with the reason.
func appendDenied(b []byte, xid uint32, why verdict, stat AuthStat) []byte {
	b = AppendUint32(b, xid)
	b = AppendUint32(b, msgReply)
	b = AppendUint32(b, replyDenied)
	if why == verdictMismatch {
		b = AppendUint32(b, rpcMismatch)
		b = AppendUint32(b, Version)
		return AppendUint32(b, Version)
	}
	b = AppendUint32(b, authError)
	return AppendUint32(b, uint32(stat))
}

// appendCall appends a call's header, without a record mark. A nil sys means AUTH_NONE.
func appendCall(b []byte, xid, prog, vers, proc uint32, sys *Cred) []byte {
	for _, v := range [...]uint32{xid, msgCall, Version, prog, vers, proc} {
		b = AppendUint32(b, v)
	}
	if sys == nil || sys.Flavor == AuthNone {
		b = AppendUint64(b, AuthNone)
	} else {
		b = AppendUint32(b, AuthSys)
		at := len(b)
		b = AppendUint32(b, 0)
		b = AppendUint32(b, 0) // stamp
		b = AppendOpaque(b, sys.Machine)
		b = AppendUint32(b, sys.UID)
		b = AppendUint32(b, sys.GID)
		b = AppendUint32(b, uint32(len(sys.Groups)))
		for _, g := range sys.Groups {
			b = AppendUint32(b, g)
		}
		binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	}
	return AppendUint64(b, AuthNone) // the verifier
}
