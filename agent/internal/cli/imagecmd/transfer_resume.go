package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/localfile"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// skipImported reads the source up to where an interrupted import has stopped, and makes req continue
// there. It compares the data, because a block device has no time of change.
func (c *Commands) skipImported(ctx context.Context, volume string, req *control.ImportRequest, source *localfile.Source) error {
	arrived, err := c.Client().Partial(ctx, volume, req.Path)
	if err != nil || arrived.End == 0 {
		return err
	}
	if !c.JSON {
		_ = c.ErrOut.Printf("An earlier import has stopped at %s. Checking that the source is unchanged ...\n", text.Bytes(arrived.End))
	}
	m := c.newMeter(arrived.End)
	defer m.end()
	source.Boundary = int64(arrived.End)
	var read control.Partial
	for buf := make([]byte, control.ChunkBytes); read.End < arrived.End; {
		offset, data, err := meteredSource{source, m}.Next(buf)
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		read.Add(offset, data)
	}
	if !read.HasSameContent(arrived) {
		return fmt.Errorf("import %s: the source differs from the one whose import was interrupted: give that one, or remove its %s with --discard and start again",
			req.Path, text.Bytes(arrived.DataBytes))
	}
	req.Resumable, req.Resume = true, arrived.Sum
	req.DataBytes -= min(req.DataBytes, read.DataBytes)
	return nil
}

// explainImport adds to the error of an import what it has left in the volume.
func (c *Commands) explainImport(ctx context.Context, volume string, req control.ImportRequest, failure error) error {
	var arrived control.Partial
	if req.Resumable {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), base.AskTimeout)
		defer cancel()
		arrived, _ = c.Client().Partial(ctx, volume, req.Path) // the next run finds it in any case
	}
	switch interrupted := errors.Is(failure, context.Canceled); {
	case interrupted && arrived.End == 0:
		return fmt.Errorf("import %s: interrupted: nothing was imported", req.Path)
	case interrupted:
		failure = fmt.Errorf("import %s: interrupted", req.Path)
	case arrived.End == 0:
		return failure
	}
	return fmt.Errorf("%w; %s stay in the volume for seven days: repeat the command to continue, or with --discard to remove them", failure, text.Bytes(arrived.DataBytes))
}

func (c *Commands) discardImport(ctx context.Context, volume string, path text.Name) error {
	removed, err := c.Client().DiscardPartial(ctx, volume, path)
	switch {
	case err != nil:
		return err
	case removed.End == 0:
		return fmt.Errorf("volume %s has no interrupted import to %s: check the path, or leave out --discard", volume, path)
	}
	return c.Print(term.Say(removed, "Removed %s of the interrupted import to %s.\n", text.Bytes(removed.DataBytes), path))
}
