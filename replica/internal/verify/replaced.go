package verify

import (
	"bytes"
	"context"
	"fmt"
	"strings"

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
	files := volume.Client(p.serve)
	dir, err := files.MkdirAll(ctx, ReplacedDir, 0o700)
	if err != nil {
		return err
	}
	created, err := files.Run(ctx, volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: name,
		Set: volume.SetAttrs{Mode: new(uint32(0o600)), Size: new(uint64(len(extent)))}})
	if err != nil {
		return err
	}
	file := created.Obj.After
	_, err = files.Run(ctx, volume.Op{Kind: volume.Write, File: file.File, Gen: file.Gen, Data: bytes.TrimRight(extent, "\x00")})
	return err
}

// serve executes an operation on this node, which must be the volume's leader.
func (p *pass) serve(ctx context.Context, op *volume.Op, res *volume.Result) error {
	op.Node = uint16(p.vf.Self)
	enc, err := op.Encode(nil)
	if err != nil {
		return err
	}
	if p.g.Serve(ctx, op, enc, res) != nil {
		return errNotLeader
	}
	return nil
}
