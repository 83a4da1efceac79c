package volume

import "trinas/replica/volume/internal/wire"

// appendLater appends the fields of the operations that were added after the first release. Encode has the
// layout.
func (op *Op) appendLater(b []byte) []byte {
	switch op.Kind {
	case Snapshot, Rollback, DeleteSnapshot:
		b = append(wire.AppendStr16(b, op.Name), byte(len(op.Files)))
		for _, f := range op.Files {
			b = wire.AppendStr16(wire.AppendU32(wire.AppendU64(b, uint64(f.File)), f.Gen), f.Path)
		}
	case Clone:
		b = wire.AppendU32(wire.AppendU64(b, uint64(op.File2)), op.Gen2)
		b = wire.AppendStr16(wire.AppendStr16(b, op.Name), op.Name2)
	case FreeLayer:
		b = wire.AppendU64(b, op.Offset)
	case Merge, LocalMerge:
		b = wire.AppendU64(wire.AppendU64(b, op.Offset), op.Verifier)
		b = append(wire.AppendU32(b, uint32(len(op.Data))), op.Data...)
	case Attach:
		b = append(b, byte(len(op.Others)))
		for _, a := range op.Others {
			b = wire.AppendU64(b, a)
		}
	case Deallocate:
		b = wire.AppendU32(wire.AppendU64(b, op.Offset), op.Count)
	case ReadMap:
		b = wire.AppendU64(b, op.Offset)
	case ReadSnapshot:
		b = wire.AppendStr16(wire.AppendU32(wire.AppendU64(b, op.Offset), op.Count), op.Name)
	}
	return b
}

func (op *Op) decodeLater(d *wire.Decoder) {
	switch op.Kind {
	case Snapshot, Rollback, DeleteSnapshot:
		op.Name = d.Str16()
		for n := d.U8(); n > 0 && !d.Short; n-- {
			op.Files = append(op.Files, FileRef{FileID(d.U64()), d.U32(), d.Str16()})
		}
	case Clone:
		op.File2, op.Gen2 = FileID(d.U64()), d.U32()
		op.Name, op.Name2 = d.Str16(), d.Str16()
	case FreeLayer:
		op.Offset = d.U64()
	case Merge, LocalMerge:
		op.Offset, op.Verifier = d.U64(), d.U64()
		op.Data = d.Bytes(int(d.U32()))
	case Attach:
		for n := d.U8(); n > 0 && !d.Short; n-- {
			op.Others = append(op.Others, d.U64())
		}
	case Deallocate:
		op.Offset, op.Count = d.U64(), d.U32()
	case ReadMap:
		op.Offset, op.Count, op.ID.Sum = d.U64(), op.ID.Sum, 0
	case ReadSnapshot:
		op.Offset, op.Count, op.Name = d.U64(), d.U32(), d.Str16()
	}
}
