package verify

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"syscall"

	"trinas/replica/volume"
)

// ReplacedDir is the directory of a volume in which a repair keeps the bytes that it replaces, if they
// could be the right ones. Each file is one extent as one node had it. Only an admin removes them.
const ReplacedDir = ".trinas-replaced"

// keepReplaced stores the copies that the repair of d would destroy, and returns a sentence that says
// where they are. Copies that fail their checksums, or have only zeros to lose, are not stored.
func (p *pass) keepReplaced(ctx context.Context, d *difference) (note string, err error) {
	var paths []string
	for _, c := range d.copies {
		if !c.mayHoldData(d.correct, d.unknown) {
			continue
		}
		name := fmt.Sprintf("%d-%d-%s-%x", d.part.File, d.part.Offset, p.vf.Host.NodeName(c.node), c.part.Sum[:4])
		if err := p.store(ctx, name, c.data); err != nil {
			return "", fmt.Errorf("the bytes that a repair would replace cannot be kept in %s: %w", ReplacedDir, err)
		}
		paths = append(paths, ReplacedDir+"/"+name)
	}
	if len(paths) == 0 {
		return "", nil
	}
	return "the replaced bytes are kept in " + strings.Join(paths, " and "), nil
}

// store returns once a majority has an extent as a file in ReplacedDir.
func (p *pass) store(ctx context.Context, name string, extent []byte) error {
	dir, err := p.serve(ctx, &volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: ReplacedDir, Set: volume.SetAttrs{Mode: new(uint32(0o700))}})
	if err == syscall.EEXIST {
		dir, err = p.serve(ctx, &volume.Op{Kind: volume.Lookup, File: volume.RootID, Gen: 1, Name: ReplacedDir})
	}
	if err != nil {
		return err
	}
	file, err := p.serve(ctx, &volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: name,
		Set: volume.SetAttrs{Mode: new(uint32(0o600)), Size: new(uint64(len(extent)))}})
	if err == nil {
		_, err = p.serve(ctx, &volume.Op{Kind: volume.Write, File: file.File, Gen: file.Gen, Data: bytes.TrimRight(extent, "\x00")})
	}
	return err
}

// serve executes an operation as root, and returns the attributes of its file. The error is a
// syscall.Errno if the volume refuses it.
func (p *pass) serve(ctx context.Context, op *volume.Op) (volume.Attr, error) {
	op.Node = uint16(p.vf.Self)
	enc, err := op.Encode(nil)
	if err != nil {
		return volume.Attr{}, err
	}
	var res volume.Result
	if p.g.Serve(ctx, op, enc, &res) != nil {
		return volume.Attr{}, errNotLeader
	}
	if res.Err != volume.OK {
		return volume.Attr{}, syscall.Errno(res.Err)
	}
	return res.Obj.After, nil
}
