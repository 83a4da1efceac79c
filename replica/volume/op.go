package volume

import (
	"errors"
	"fmt"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// ID names a volume. It is the index of the entry in the cluster group's log that created the volume, so it
// is never reused. It is also the ID of the volume's Raft group, and the NFS fsid.
type ID uint64

// FileID names a file of a volume. It is the index of the entry in the volume's log that created the file, so
// it is never reused within a volume.
type FileID = object.ID

// RootID is the root directory of every volume. The volume's first checkpoint (index 1) creates it.
const RootID FileID = 1

// Handle names a file permanently, on every node, across restarts and changes of primary. Gen is the term in
// which the file was created. It distinguishes two files with the same ID if a volume is ever restored to an
// earlier log.
type Handle struct {
	Volume ID
	File   FileID
	Gen    uint32
}

// Kind says what an Op does. The numbers are on disk and on the wire: never reuse one.
type Kind uint8

const (
	// Queries: answered by the primary from its replica, never logged.
	GetAttr  Kind = 1 // File
	Lookup   Kind = 2 // File (directory), Name; "." and ".." allowed
	Access   Kind = 3 // File, Count (RFC 1813 ACCESS3 bits asked for, and AccessFence)
	ReadLink Kind = 4 // File
	Read     Kind = 5 // File, Offset, Count
	ReadDir  Kind = 6 // File, Offset (cookie; 0: start), Count (most entries), Size (most bytes of names and 200 per entry)
	FSStat   Kind = 7 // File
	Commit   Kind = 8 // File: its attributes, for a caller who may write. It need not wait, because every acknowledged write is durable on a majority
	ReadMap  Kind = 9 // File, Offset, Count (0: up to the file's end): which of these bytes hold data (DecodeMap). Every replica must know DisksOp

	ReadSnapshot Kind = 10 // File (it may be removed), Name, Offset, Count: like Read, but without attributes, and only for root

	// Mutations: one log entry each.
	SetAttr Kind = 32 // File, Set, Guard
	Write   Kind = 33 // File, Offset, Data, Bad
	Create  Kind = 34 // File (directory), Name, How, Set, Verifier
	MkDir   Kind = 35 // File (directory), Name, Set
	Symlink Kind = 36 // File (directory), Name, Target, Set
	MkNod   Kind = 37 // File (directory), Name, Type, Rdev, Set
	Remove  Kind = 38 // File (directory), Name, Trash; never a directory
	RmDir   Kind = 39 // File (directory), Name
	Rename  Kind = 40 // File (from directory), Name, File2 (to directory), Name2, Trash
	Link    Kind = 41 // File (the file), File2 (directory), Name2

	// An image is written only from the nodes that have activated it (fence.go). When the primary proposes an
	// Activate, it sets Nodes to the reachable nodes, or to those among them that the caller has given.
	// Neither operation changes attributes.
	Activate   Kind = 42 // File (an image), Node, Nodes
	Deactivate Kind = 43 // File, Node

	// Replicas are compared at one position of the log (verify.go). Only Repair changes anything, and only
	// the objects on Nodes.
	VerifyRange Kind = 44 // File, Offset, Count: the extents from there on, of at most Count allocated bytes; Count 0: one extent's checksums
	VerifyTable Kind = 45 // File, Count: at most Count inodes from File on; File 0: the remembered replies
	VerifyNote  Kind = 46 // Data: the progress of a verification, for the next leader
	Repair      Kind = 47 // File, Offset (an extent), Verifier (index of the VerifyRange that found it), Nodes, Data (zeros follow it)

	// Snapshots and clones (snapshot.go). They change all of Files, or none. After a failure, the result's
	// Obj is the file that caused it. Every replica must know LayersOp.
	Snapshot       Kind = 48 // Files, Name
	Rollback       Kind = 49 // Files, Name: each becomes what it was at the snapshot of that name
	DeleteSnapshot Kind = 50 // Files, Name
	Clone          Kind = 51 // File, Name (a snapshot of it, also if the file is gone; "": as it is), File2 (directory), Name2

	// Steps of garbage collection, which the primary proposes (GCSteps).
	FreeLayer Kind = 52 // File (an object), Offset
	Merge     Kind = 53 // File (an object), Offset (an extent), Verifier (the index as of which Data was read), Data

	// Disks that guests use over NBD (attachment.go, hole.go). Every replica must know DisksOp.
	Attach     Kind = 54 // File (an image that is active on Node), Node, Others; the result's Verifier is the new attachment
	Deallocate Kind = 55 // File, Offset, Count: whole blocks, the last one up to the file's end, become holes

	// Merges that each replica copies from its own disk (localmerge.go). Every replica must know
	// LocalMergeOp.
	LocalMerge Kind = 56 // as Merge, but Data has the blocks' checksums instead of their bytes
	FreezeTop  Kind = 57 // File (an object): its file continues in a new layer, as after a snapshot
)

// FileRef names one of several files. Path is its path from the volume's root, which a Snapshot keeps for
// display.
type FileRef struct {
	File FileID
	Gen  uint32
	Path string
}

// Fill is the data that Prepare adds to a Write: the rest of its partly written blocks, if those lie in
// frozen layers. Apply cannot read them there, because during a replay they may be gone.
type Fill struct {
	At   uint64 // the index as of which it was read
	Head []byte // of the first block, up to Offset
	Tail []byte // of the last block, after Data
}

// Mutates reports whether k goes through the log.
func (k Kind) Mutates() bool { return k >= SetAttr }

// ReadsData reports whether k is a query that reads a file's bytes from the disk.
func (k Kind) ReadsData() bool { return k == Read || k == ReadSnapshot }

// Limits. NameBytes and TargetBytes are Linux's (NAME_MAX, PATH_MAX less the NUL); MaxFileBytes is
// ext4's with 4 KiB blocks (2^32-1 blocks), so that every replica's file system can hold every
// object.
const (
	NameBytes    = 255
	TargetBytes  = 4095
	MaxFileBytes = extent.MaxObjectBytes
	MaxIOBytes   = 1 << 20 // most bytes of one Read or Write
	MaxHoleBytes = 1 << 27 // most bytes of one Deallocate: the file system frees about 1,000 pieces a millisecond, while other entries wait
	MaxLinks     = 65000   // of a file: ext4's EXT4_LINK_MAX; subdirectories are not bounded, as with its dir_nlink
)

// FileType is a file's type, with the numbers of ftype3 (RFC 1813 §2.5).
type FileType uint8

const (
	Regular   FileType = 1
	Directory FileType = 2
	Block     FileType = 3
	Char      FileType = 4
	SymLink   FileType = 5
	Socket    FileType = 6
	FIFO      FileType = 7
)

// How says what Create does when the name exists (RFC 1813 §3.3.8, createmode3).
type How uint8

const (
	Unchecked How = 0 // an existing regular file is kept; of Set only the size is applied to it
	Guarded   How = 1 // EEXIST
	Exclusive How = 2 // EEXIST, unless the existing file was created with the same Verifier, and is unchanged (InUse)
)

// RequestID tells a retransmission from a new request. Client is a hash of the gateway's node,
// the client's address and port; XID is the RPC's; Sum is a checksum over procedure and the first
// arguments. The zero RequestID is never remembered.
type RequestID struct {
	Client   uint64
	XID, Sum uint32
}

// Cred is the caller's AUTH_SYS identity (RFC 5531 appendix A). Groups has at most 16 entries. UID 0 passes
// every permission check, as root does on a local file system.
type Cred struct {
	UID, GID uint32
	Groups   []uint32
}

// TimeHow says how SetAttr sets a time (RFC 1813 §2.5, time_how).
type TimeHow uint8

const (
	TimeKeep   TimeHow = 0
	TimeServer TimeHow = 1 // the operation's Time
	TimeClient TimeHow = 2 // the given time
)

// SetAttrs are the attributes that an operation sets; nil and TimeKeep leave one alone. Times are
// nanoseconds since 1970.
type SetAttrs struct {
	Mode, UID, GID *uint32
	Size           *uint64
	AtimeHow       TimeHow
	MtimeHow       TimeHow
	Atime, Mtime   int64
}

// Op is one operation on a volume. The gateway sends it to the primary, and the log holds it if it is a
// mutation. Each Kind lists the fields that it uses.
type Op struct {
	Kind     Kind
	How      How
	Type     FileType
	Time     int64  // nanoseconds since 1970, by the primary's clock when it proposes
	exact    bool   // mtime and atime become Time, whatever ctime is; only Decode sets it
	Node     uint16 // the node whose gateway sent the operation
	ID       RequestID
	Cred     Cred
	File     FileID
	File2    FileID
	Gen      uint32 // File's generation from its handle; a mismatch gives ESTALE
	Gen2     uint32 // File2's
	Offset   uint64
	Count    uint32
	Size     uint32
	Name     string
	Name2    string
	Target   string
	Verifier uint64
	Rdev     [2]uint32 // major, minor
	Set      SetAttrs
	Guard    *int64   // SetAttr: the ctime, nanoseconds since 1970, that the file must have
	Nodes    []uint16 // Activate: the nodes that the primary reaches; Repair: those that write
	Data     []byte
	Fill     *Fill     // Write; nil: it needs none
	Attached bool      // Write, Deallocate: ID is of an attachment's change (Sender)
	Others   []uint64  // Attach: the node's other attachments to the file that are still open
	Files    []FileRef // Snapshot, Rollback, DeleteSnapshot

	// Bad makes a Write mark its blocks as bad, so that reads of them fail until they are written again. Only
	// the length of Data counts. It covers whole blocks that begin within the file, and does not change the
	// file's size. Every replica must know BadBlocksOp.
	Bad bool

	// Trash is the path of the name that a Remove removes or a Rename replaces. If it is set and that
	// was a regular file's last name, the file's content stays as a snapshot (trash.go). The primary
	// sets it.
	Trash string

	// Room, if set, is a buffer that ends with Data: Data is Room[len(Room)-len(Data):], after at least
	// MaxHeaderBytes. Encode then writes the header into that buffer, and does not copy the payload.
	Room []byte

	// OnHold, if set, is called repeatedly while the operation waits for a volume that has had no primary for
	// a while. It returns whether to keep waiting. false takes effect only if sent is false, which means that
	// no node can have carried the operation out.
	OnHold func(sent bool) bool

	// External marks a change from a client that can move between nodes. If Volume.Overtaken reports it, the
	// primary answers EOVERTAKEN instead of proposing it. It is not encoded.
	External bool

	// Housekeeping marks an access to the agent's own records, which leaves a node idle. It is not encoded.
	Housekeeping bool

	// Abandoned, when set, is asked before each attempt to send the operation to its primary. True ends it with ErrAbandoned.
	Abandoned func() bool
}

// ErrAbandoned is the result of Op.Abandoned. An earlier attempt may have been carried out.
var ErrAbandoned = errors.New("the client may have abandoned the operation")

// Errno is an operation's outcome, with Linux's numbers (the same on amd64 and arm64). 0 is
// success. The gateway alone turns it into an NFS status.
type Errno uint16

const (
	OK           Errno = 0
	EPERM        Errno = 1
	ENOENT       Errno = 2
	EIO          Errno = 5
	ENXIO        Errno = 6
	EACCES       Errno = 13
	EEXIST       Errno = 17
	EXDEV        Errno = 18
	ENODEV       Errno = 19
	ENOTDIR      Errno = 20
	EISDIR       Errno = 21
	EINVAL       Errno = 22
	EFBIG        Errno = 27
	ENOSPC       Errno = 28
	EROFS        Errno = 30
	EMLINK       Errno = 31
	ENAMETOOLONG Errno = 36
	ENOTEMPTY    Errno = 39
	ESTALE       Errno = 116
	EDQUOT       Errno = 122
	EBADCOOKIE   Errno = 523 // Linux's own NFS numbers (include/linux/errno.h) from here
	ENOTSUPP     Errno = 524
	ENOTSYNC     Errno = 522 // SetAttr: Guard does not match

	// EFENCED is our own number. It means that the file is an image that is active on other nodes, but not on
	// the one through which the operation came. NFS clients get NFS3ERR_IO.
	EFENCED Errno = 1024

	// EUNPREPARED means that a Write needs another Fill. Nothing was changed or cached, and the primary
	// prepares and proposes the write again.
	EUNPREPARED Errno = 1025

	// Limits of snapshots (Limit).
	ELAYERS    Errno = 1026
	ESNAPSHOTS Errno = 1027
	EFULLTABLE Errno = 1028

	// EDETACHED means that the change came through an attachment that has ended, or was already answered. No
	// client waits for its outcome.
	EDETACHED Errno = 1029

	// EOVERTAKEN means that an External change may be an old copy of one that its client has repeated through
	// another node. Nothing was changed.
	EOVERTAKEN Errno = 1030
)

// Limit describes the limit of snapshots that an operation has reached, and the next step. It returns "" for
// other errors.
func (e Errno) Limit() string {
	switch e {
	case ELAYERS:
		return fmt.Sprintf("the file already lies in %d layers, which is the maximum: delete snapshots of it, and try again in some minutes", MaxLayers)
	case ESNAPSHOTS:
		return fmt.Sprintf("the file already has %d snapshots, which is the maximum: delete some", MaxSnapshots)
	case EFULLTABLE:
		return "the metadata of the volumes on the primary's node has reached its memory limit, so no more snapshots or clones " +
			"are allowed: delete snapshots, or raise memory.tables on the nodes"
	}
	return ""
}

// Attr are a file's attributes. Times are nanoseconds since 1970. UsedBytes counts allocated
// blocks of 4 KiB and is the same on every replica.
type Attr struct {
	File                FileID
	Gen                 uint32
	Type                FileType
	Mode                uint32 // permission, set-id and sticky bits: 07777
	Nlink, UID, GID     uint32
	SizeBytes           uint64
	UsedBytes           uint64
	Rdev                [2]uint32
	Atime, Mtime, Ctime int64
}

// WCC is a file's weak cache consistency data (RFC 1813 §2.6, wcc_data): its attributes before and after the
// operation. Before is valid only for a mutation.
type WCC struct {
	Known                    bool // false: there are no attributes, because the file does not exist or is not known yet
	HasBefore                bool
	BeforeSize               uint64
	BeforeMtime, BeforeCtime int64
	After                    Attr
}

// DirEntry is one name of a directory. Cookie is its position. It is larger than that of every earlier entry,
// is never reused in this directory, and stays valid while other entries change.
type DirEntry struct {
	Name   string
	Cookie uint64
	Attr   Attr
}

// Result is an operation's reply. Each operation sets the fields that it has in RFC 1813.
type Result struct {
	Err      Errno
	Obj      WCC // the file named by File, or the one that was looked up or created; with EFENCED, the image
	Dir      WCC // the directory of Name (for Rename: the from directory)
	Dir2     WCC // the directory of Name2
	Access   uint32
	EOF      bool
	Count    uint32 // Write: bytes written; Read: bytes read; Activate: 1 if it was already active on Node; a refused Attach: 1 if Node is fenced
	Verifier uint64 // ReadDir: the directory's cookie verifier; Attach: the attachment
	Entries  []DirEntry
	Space    Space
	Data     []byte // Read: bytes; ReadLink: the target; ReadMap: for DecodeMap; Access: for DecodeFence
}

// Space is the reply to FSStat. Its total is the volume's used space plus what can still be written to it. So
// an empty volume is 0 % used, whatever the sizes and the other contents of its disks. A replica knows only
// the used space, so Query returns 0 in FreeBytes. The primary adds the space that a majority has.
type Space struct {
	TotalBytes uint64 `json:"total_bytes"` // used plus free; at least one block, because 0 means unknown
	FreeBytes  uint64 `json:"free_bytes"`
	Files      uint64 `json:"files"`
}
