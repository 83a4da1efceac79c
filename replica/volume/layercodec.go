package volume

// appendLater appends what stands behind the groups of operations that came after the first release, as Encode says.
func (op *Op) appendLater(b []byte) []byte {
	switch op.Kind {
	case Snapshot, Rollback, DeleteSnapshot:
		b = append(appendStr16(b, op.Name), byte(len(op.Files)))
		for _, f := range op.Files {
			b = appendStr16(appendU32(appendU64(b, uint64(f.File)), f.Gen), f.Path)
		}
	case Clone:
		b = appendU32(appendU64(b, uint64(op.File2)), op.Gen2)
		b = appendStr16(appendStr16(b, op.Name), op.Name2)
	case FreeLayer:
		b = appendU64(b, op.Offset)
	case Merge:
		b = appendU64(appendU64(b, op.Offset), op.Verifier)
		b = append(appendU32(b, uint32(len(op.Data))), op.Data...)
	case Attach:
		b = append(b, byte(len(op.Others)))
		for _, a := range op.Others {
			b = appendU64(b, a)
		}
	case Deallocate:
		b = appendU32(appendU64(b, op.Offset), op.Count)
	case ReadMap:
		b = appendU64(b, op.Offset)
	case ReadSnapshot:
		b = appendStr16(appendU32(appendU64(b, op.Offset), op.Count), op.Name)
	}
	return b
}

func (op *Op) decodeLater(d *decoder) {
	switch op.Kind {
	case Snapshot, Rollback, DeleteSnapshot:
		op.Name = d.str16()
		for n := d.u8(); n > 0 && !d.short; n-- {
			op.Files = append(op.Files, FileRef{FileID(d.u64()), d.u32(), d.str16()})
		}
	case Clone:
		op.File2, op.Gen2 = FileID(d.u64()), d.u32()
		op.Name, op.Name2 = d.str16(), d.str16()
	case FreeLayer:
		op.Offset = d.u64()
	case Merge:
		op.Offset, op.Verifier = d.u64(), d.u64()
		op.Data = d.bytes(int(d.u32()))
	case Attach:
		for n := d.u8(); n > 0 && !d.short; n-- {
			op.Others = append(op.Others, d.u64())
		}
	case Deallocate:
		op.Offset, op.Count = d.u64(), d.u32()
	case ReadMap:
		op.Offset, op.Count, op.ID.Sum = d.u64(), op.ID.Sum, 0
	case ReadSnapshot:
		op.Offset, op.Count, op.Name = d.u64(), d.u32(), d.str16()
	}
}
