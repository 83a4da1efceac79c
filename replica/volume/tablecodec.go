package volume

import "trinas/replica/volume/internal/wire"

// imageMark follows each section of an image, so that a decoder notices if it is out of step.
const imageMark = 0xa5

// Presence bits of an inode in an image.
const (
	inodeExclusive = 1 << 0
	inodeFenced    = 1 << 1 // a release without fences refuses this bit, and so cannot ignore a fence
	inodeLayered   = 1 << 2 // its bytes are in layers
	inodeAttached  = 1 << 3 // it has attachments
)

// appendImage appends the volume's state, as a checkpoint holds it and a digest covers it. From "index" on,
// it is the same on replicas that have applied the same entries. Little endian; "text" is a 16-bit length and
// bytes:
//
//	volume 8, name text, created 8, conf length 4, conf
//	index 8, term 8
//	inodes 8, each, by id:
//	    id 8, gen 4, type 1, flags 1 (1: exclusive, 2: fenced, 4: layered, 8: attached), mode 2, nlink 4, uid 4, gid 4,
//	    major 4, minor 4, atime 8, mtime 8, ctime 8, verifier 8
//	    Regular:   size 8, extents 4, each: num 4, changed 8, blocks 2,
//	               and if blocks is neither 0 nor 256: bitmap 4 x 8
//	               layered: size 8, top layer 8
//	    Directory: parent 8, cookie 8, names 4, each, by cookie: cookie 8, file 8, text
//	    SymLink:   target text
//	    fenced:    writers 1, 2 each, barred 1, 2 each
//	    attached:  attachments 1, each: number 8, node 2, oldest 4
//	mark 1 (a5)
//	clients 4, each, by age: client 8, last 8, replies 4, each, oldest first:
//	    xid 4, sum 4, err 2, file 8, gen 4
//	mark 1 (a5)
//	with snapshots or clones, what appendLayers says
//
// If f is not nil, large block maps are frozen into it and left out.
func (v *Volume) appendImage(b []byte, f *FrozenTable) []byte {
	b = wire.AppendU64(b, uint64(v.info.ID))
	b = wire.AppendStr16(b, v.info.Name)
	b = wire.AppendU64(b, uint64(v.info.Created))
	b = wire.AppendU32(b, uint32(len(v.conf)))
	b = append(b, v.conf...)
	return v.appendState(b, f)
}

// appendState appends the part that is the same on all replicas.
func (v *Volume) appendState(b []byte, f *FrozenTable) []byte {
	b = wire.AppendU64(b, v.applied)
	b = wire.AppendU64(b, v.term)
	b = wire.AppendU64(b, uint64(len(v.table.inodes)))
	for in := v.table.first; in != nil; in = in.next {
		b = in.append(b, f)
	}
	b = append(b, imageMark)
	return v.table.appendLayers(append(v.appendReplies(b), imageMark), f)
}

func (v *Volume) appendReplies(b []byte) []byte {
	ids := v.replyCache.byAge()
	b = wire.AppendU32(b, uint32(len(ids)))
	for _, id := range ids {
		c := v.replyCache.clients[id]
		b = wire.AppendU64(b, id)
		b = wire.AppendU64(b, c.last)
		b = wire.AppendU32(b, uint32(len(c.replies)))
		c.inOrder(func(p *reply) {
			b = wire.AppendU32(b, p.xid)
			b = wire.AppendU32(b, p.sum)
			b = wire.AppendU16(b, uint16(p.err))
			b = wire.AppendU64(b, uint64(p.file))
			b = wire.AppendU32(b, p.gen)
		})
	}
	return b
}

func (in *inode) append(b []byte, f *FrozenTable) []byte {
	var flags uint8
	if in.exclusive {
		flags = inodeExclusive
	}
	if in.fence != nil {
		flags |= inodeFenced
		if len(in.fence.attached) > 0 {
			flags |= inodeAttached
		}
	}
	if in.top != nil {
		flags |= inodeLayered
	}
	b = wire.AppendU64(b, uint64(in.id))
	b = wire.AppendU32(b, in.gen)
	b = append(b, byte(in.typ), flags)
	b = wire.AppendU16(b, in.mode)
	b = wire.AppendU32(b, in.nlink)
	b = wire.AppendU32(b, in.uid)
	b = wire.AppendU32(b, in.gid)
	b = wire.AppendU32(b, in.rdev[0])
	b = wire.AppendU32(b, in.rdev[1])
	b = wire.AppendU64(b, uint64(in.atime))
	b = wire.AppendU64(b, uint64(in.mtime))
	b = wire.AppendU64(b, uint64(in.ctime))
	b = wire.AppendU64(b, in.verifier)
	switch in.typ {
	case Regular:
		b = wire.AppendU64(b, in.size)
		if in.top != nil {
			b = wire.AppendU64(b, uint64(in.top.id))
		} else {
			b = f.appendMap(b, mapKey{in.id, dataMap}, &in.ext)
		}
	case Directory:
		b = in.dir.append(b)
	case SymLink:
		b = wire.AppendStr16(b, *in.target)
	}
	if in.fence != nil {
		b = appendNodes(appendNodes(b, in.fence.writers), in.fence.barred)
		b = in.fence.appendAttached(b)
	}
	return b
}

func (d *directory) append(b []byte) []byte {
	b = wire.AppendU64(b, uint64(d.parent))
	b = wire.AppendU64(b, d.cookie)
	b = wire.AppendU32(b, uint32(len(d.names)))
	for _, e := range d.entries {
		if e.file != 0 {
			b = wire.AppendU64(b, e.cookie)
			b = wire.AppendU64(b, uint64(e.file))
			b = wire.AppendStr16(b, e.name)
		}
	}
	return b
}
