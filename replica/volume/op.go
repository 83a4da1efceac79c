package volume

import (
	"errors"
	"fmt"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// ID names a volume: the index, in the cluster group's log, of the entry that created it.
// It is also the id of the volume's Raft group and the NFS fsid. Never used again.
type ID uint64

// FileID names a file of a volume: the index, in the volume's log, of the entry that created it.
// Never used again within a volume. RootID is the volume's root directory.
type FileID = object.ID

// RootID is the root directory of every volume, made by the volume's first checkpoint (index 1).
const RootID FileID = 1

// Handle names a file for ever, on every node, across restarts and changes of primary. Gen is
// the term in which the file was created: it tells apart two files with one id should a volume
// ever be restored to an earlier log.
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
	Commit   Kind = 8 // File: attributes, for a caller who may write. There is nothing to wait for: every write that was answered is durable on a majority
	ReadMap  Kind = 9 // File, Offset, Count (0: up to the file's end): which of these bytes are no holes; the result's Data is for DecodeMap. Not before every replica knows DisksOp

	ReadSnapshot Kind = 10 // File (it may be gone), Name, Offset, Count: as Read, but without attributes. Only root may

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

	// An image is written only from the nodes that have activated it (fence.go). The primary fills in
	// Nodes as it proposes: those in touch, and of them only the given ones if any are. Neither changes attributes.
	Activate   Kind = 42 // File (an image), Node, Nodes
	Deactivate Kind = 43 // File, Node

	// What replicas hold is compared at one place of the log (verify.go). Only Repair changes anything,
	// and it only the objects of Nodes.
	VerifyRange Kind = 44 // File, Offset, Count: the extents from there on, of at most Count allocated bytes
	VerifyTable Kind = 45 // File, Count: at most Count inodes from File on; File 0: the remembered replies
	VerifyNote  Kind = 46 // Data: how far a verification is, for whoever leads next
	Repair      Kind = 47 // File, Offset (an extent), Verifier (index of the VerifyRange that found it), Nodes, Data (zeros follow it)

	// Snapshots and clones (snapshot.go). All of Files, or none; then the result's Obj is the one that is why. Not before every
	// replica knows LayersOp.
	Snapshot       Kind = 48 // Files, Name
	Rollback       Kind = 49 // Files, Name: each becomes what it was at the snapshot of that name
	DeleteSnapshot Kind = 50 // Files, Name
	Clone          Kind = 51 // File, Name (a snapshot of it, also if the file is gone; "": as it is), File2 (directory), Name2

	// Steps of garbage collection, which the primary proposes (GCSteps).
	FreeLayer Kind = 52 // File (an object), Offset
	Merge     Kind = 53 // File (an object), Offset (an extent), Verifier (the index as of which Data was read), Data

	// A disk that its guest has without NFS (attachment.go, hole.go). Not before every replica knows DisksOp.
	Attach     Kind = 54 // File (an image that is active on Node), Node, Others; the result's Verifier is the new attachment
	Deallocate Kind = 55 // File, Offset, Count: whole blocks, the last one up to the file's end, become holes

	// Merges that each replica copies from its own disk (localmerge.go). Not before every replica knows LocalMergeOp.
	LocalMerge Kind = 56 // as Merge, but Data has the blocks' checksums instead of their bytes
	FreezeTop  Kind = 57 // File (an object): its file continues in a new layer, as after a snapshot
)

// FileRef names a file of several. Path is where it is, from the volume's root, for people: a Snapshot keeps it.
type FileRef struct {
	File FileID
	Gen  uint32
	Path string
}

// Fill is what Prepare adds to a Write: the rest of the blocks that it writes in part, if they lie in objects that are not
// written to any more. Apply could not read them there: at a replay they may be gone.
type Fill struct {
	At   uint64 // the index as of which it was read
	Head []byte // of the first block, up to Offset
	Tail []byte // of the last block, behind Data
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
	MaxHoleBytes = 1 << 27 // most bytes of one Deallocate: the file system frees some 1,000 pieces a millisecond, and all others wait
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
	Exclusive How = 2 // EEXIST, unless the existing file was made with the same Verifier, and is as it was made (InUse)
)

// RequestID tells a retransmission from a new request. Client is a hash of the gateway's node,
// the client's address and port; XID is the RPC's; Sum is a checksum over procedure and the first
// arguments. The zero RequestID is never remembered.
type RequestID struct {
	Client   uint64
	XID, Sum uint32
}

// Cred is who asks: the caller's AUTH_SYS identity (RFC 5531 appendix A). Groups has at most 16.
// UID 0 passes every permission check, as root does on a local file system.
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

// Op is one operation on a volume: what the gateway sends to the primary, and, for a mutation,
// what the log holds. Which fields count is said beside each Kind.
type Op struct {
	Kind     Kind
	How      How
	Type     FileType
	Time     int64  // nanoseconds since 1970, by the primary's clock when it proposes
	exact    bool   // mtime and atime are Time, whatever ctime is; set by Decode alone
	Node     uint16 // the node whose gateway sent the operation
	ID       RequestID
	Cred     Cred
	File     FileID
	File2    FileID
	Gen      uint32 // File's generation, as its handle has it: another gives ESTALE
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
	Nodes    []uint16 // Activate: the nodes that are in touch with the primary; Repair: those that write
	Data     []byte
	Fill     *Fill     // Write; nil: it needs none
	Attached bool      // Write, Deallocate: ID is of an attachment's change (Sender)
	Others   []uint64  // Attach: the node's other attachments to the file that live on
	Files    []FileRef // Snapshot, Rollback, DeleteSnapshot

	// Bad makes a Write mark its blocks as bad: reads of them fail until they are written again. Only
	// the length of Data counts. It covers whole blocks that begin within the file, whose size stays.
	// Not before every replica knows BadBlocksOp.
	Bad bool

	// Trash is the path of the name that a Remove removes or a Rename replaces. If it is set and that
	// was a regular file's last name, the file's content stays as a snapshot (trash.go). The primary
	// sets it.
	Trash string

	// Room, when set, is the memory that Data is the end of: Data is Room[len(Room)-len(Data):]
	// and at least MaxHeaderBytes stand before it. Encode then writes the header there, and the
	// payload is not copied.
	Room []byte

	// OnHold, when set, is called again and again while the volume has no primary and has had none
	// for a while, by whoever brings the operation there. It returns whether to wait on; false is
	// heeded only when sent is false: no node can have carried the operation out.
	OnHold func(sent bool) bool

	// External: the change is of a client that can move between nodes. The primary answers EOVERTAKEN instead of proposing it where
	// Volume.Overtaken says so. It is not encoded.
	External bool

	// Abandoned, when set, is asked before each attempt to send the operation to its primary. True ends it with ErrAbandoned.
	Abandoned func() bool
}

// ErrAbandoned: see Op.Abandoned. An earlier attempt may have been carried out.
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

	// EFENCED is not Linux's: the file is an image that is active on other nodes than the one the
	// operation came through. NFS clients are told NFS3ERR_IO.
	EFENCED Errno = 1024

	// EUNPREPARED: a Write needs another Fill than it has. Nothing has happened and nothing is remembered: its primary prepares and
	// proposes it again.
	EUNPREPARED Errno = 1025

	// Limits of snapshots (Limit).
	ELAYERS    Errno = 1026
	ESNAPSHOTS Errno = 1027
	EFULLTABLE Errno = 1028

	// EDETACHED: the change came through an attachment that has ended, or after its answer was given. Nobody waits for its outcome.
	EDETACHED Errno = 1029

	// EOVERTAKEN: an External change may be an old copy of one that its client has repeated through another node. Nothing has happened.
	EOVERTAKEN Errno = 1030
)

// Limit says which limit of snapshots an operation has met, and what to do; "" for other errors.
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

// WCC is a file's weak cache consistency data (RFC 1813 §2.6, wcc_data): what it was before
// the operation and is after it. Before counts only when the operation is a mutation.
type WCC struct {
	Known                    bool // false: no attributes (the file is not there, or is not known yet)
	HasBefore                bool
	BeforeSize               uint64
	BeforeMtime, BeforeCtime int64
	After                    Attr
}

// DirEntry is one name of a directory. Cookie is its place: larger than every earlier entry's,
// never used again in this directory, good while entries come and go.
type DirEntry struct {
	Name   string
	Cookie uint64
	Attr   Attr
}

// Result is an operation's answer. Which fields count follows the operation as in RFC 1813.
type Result struct {
	Err      Errno
	Obj      WCC // the file named by File, or the one that Lookup found or a creation made; with EFENCED the image
	Dir      WCC // the directory of Name (for Rename: the from directory)
	Dir2     WCC // the directory of Name2
	Access   uint32
	EOF      bool
	Count    uint32 // Write: bytes written; Read: bytes read; Activate: 1 when it was active on Node before; Attach, refused: 1 when others have shut Node out
	Verifier uint64 // ReadDir: the directory's cookie verifier; Attach: the attachment
	Entries  []DirEntry
	Space    Space
	Data     []byte // Read: bytes; ReadLink: the target; ReadMap: for DecodeMap; Access: for DecodeFence
}

// Space is what FSStat answers: how much can still be written to the volume, and that with what its files take. Disks
// of several sizes, and what else is on them, so make no volume look full that is not: an empty one is 0 % used. A
// replica knows its volume alone (Query: FreeBytes is 0); its primary adds what a majority has space for.
type Space struct {
	TotalBytes uint64 `json:"total_bytes"` // used and free; at least a block: 0 is for who has not heard yet
	FreeBytes  uint64 `json:"free_bytes"`
	Files      uint64 `json:"files"`
}
