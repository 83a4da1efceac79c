package volume

import (
	"cmp"
	"slices"

	"trinas/replica/volume/internal/wire"
)

// attachment is an NBD connection through which a guest writes an image. After a reconnection, such a client
// resends its unanswered requests in any order and without identifiers, and then continues. Requests that are
// still in flight from the old connection must not overwrite those. So a connection attaches itself before it
// may write, which ends the attachments of its node's closed connections. Their changes are refused from that
// log entry on, no matter when they were sent. A late copy of an answered change is refused too, because each
// change names the oldest unanswered one.
type attachment struct {
	number uint64 // the index of the entry that created it
	node   uint16
	oldest uint32 // changes before this one are refused
}

// MaxAttachments limits an image's connections to what the codec can encode.
const MaxAttachments = 255

// attachedID returns the ID of an attachment's change. It holds the change's number, and that of the oldest
// unanswered one. Numbers rise by 1 and may wrap around, because no request survives 2^31 later changes.
func attachedID(attachment uint64, number, oldest uint32) RequestID {
	return RequestID{Client: attachment, XID: number, Sum: oldest}
}

// refuses returns why an operation may not change the file's bytes, or OK if it may.
func (f *fence) refuses(op *Op) Errno {
	if f.denies(op.Node) {
		return EFENCED
	}
	if !op.Attached {
		return OK
	}
	if a := f.find(op.ID.Client); a == nil || int32(op.ID.XID-a.oldest) < 0 {
		return EDETACHED
	}
	return OK
}

// heard records which of an attachment's changes have been answered.
func (f *fence) heard(id RequestID) {
	if a := f.find(id.Client); a != nil && int32(id.Sum-a.oldest) > 0 {
		a.oldest = id.Sum
	}
}

// find returns the attachment with that number, or nil.
func (f *fence) find(number uint64) *attachment {
	if f == nil {
		return nil
	}
	for i := range f.attached {
		if f.attached[i].number == number {
			return &f.attached[i]
		}
	}
	return nil
}

// attachedOf returns the attachments of these nodes.
func (f *fence) attachedOf(nodes []uint16) (kept []attachment) {
	for _, a := range f.attached {
		if slices.Contains(nodes, a.node) {
			kept = append(kept, a)
		}
	}
	return kept
}

// attach applies Attach: op.Node has a new connection to the image, and keeps only op.Others of its older
// ones.
func (v *Volume) attach(index uint64, op *Op, r *Result) {
	in, e := v.table.find(op.File, op.Gen)
	if e == OK {
		e = in.regular()
	}
	if e == OK && (in.fence == nil || !slices.Contains(in.fence.writers, op.Node)) {
		if e = EFENCED; in.fence != nil && slices.Contains(in.fence.barred, op.Node) {
			r.Count = 1
		}
	}
	if e == OK {
		next := *in.fence // a copy, because queries may hold the old one
		next.attached = slices.DeleteFunc(slices.Clone(next.attached), func(a attachment) bool {
			return a.node == op.Node && !slices.Contains(op.Others, a.number)
		})
		if len(next.attached) < MaxAttachments {
			next.attached = append(next.attached, attachment{number: index, node: op.Node})
			v.table.setFence(in, &next)
		} else {
			e = EMLINK
		}
	}
	if r.Err = e; e == OK {
		r.Verifier = index
	}
	if in != nil {
		r.Obj = WCC{Known: true, After: in.attr()}
	}
}

// attachments returns their number.
func (f *fence) attachments() int {
	if f == nil {
		return 0
	}
	return len(f.attached)
}

// setFence replaces a file's fence. nil removes it.
func (t *table) setFence(in *inode, f *fence) {
	t.attachments += f.attachments() - in.fence.attachments()
	in.fence = f
}

// appendAttached appends the attachments, or nothing if there are none.
func (f *fence) appendAttached(b []byte) []byte {
	if len(f.attached) == 0 {
		return b
	}
	b = append(b, byte(len(f.attached)))
	for _, a := range f.attached {
		b = wire.AppendU32(wire.AppendU16(wire.AppendU64(b, a.number), a.node), a.oldest)
	}
	return b
}

// decodeAttached reads what appendAttached wrote.
func (d *tableDecoder) decodeAttached(in *inode) {
	for n := d.U8(); n > 0 && !d.Short; n-- {
		in.fence.attached = append(in.fence.attached, attachment{number: d.U64(), node: d.U16(), oldest: d.U32()})
	}
	ordered := slices.IsSortedFunc(in.fence.attached, func(a, b attachment) int { return cmp.Compare(a.number, b.number) })
	if len(in.fence.attached) == 0 || !ordered || len(in.fence.attachedOf(in.fence.writers)) != len(in.fence.attached) {
		d.wrong("file %d has invalid attachments", in.id)
	}
}
