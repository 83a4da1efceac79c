package control

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"

	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/volume"
)

// fileMap is the answer to GET /v1/volumes/NAME/map?path=PATH&offset=BYTE: the next ranges of a file that are not holes.
type fileMap struct {
	Runs  [][2]uint64 `json:"runs"`  // first byte, and the one after the last
	Whole bool        `json:"whole"` // there are no others; else ask again from the last one's end on
}

func mapFile(c Cluster, r request, _ none) (fileMap, error) {
	offset, err := strconv.ParseUint(cmp.Or(r.query.Get("offset"), "0"), 10, 63)
	if err != nil {
		return fileMap{}, badRequest("give the end of the last run, or none", "offset is not a number of bytes")
	}
	service, err := usable(r.ctx, c, r.name)
	if err == nil {
		err = c.KnowDisks(r.ctx, service.ID) // maps came with the same release
	}
	if err != nil {
		return fileMap{}, err
	}
	runs, whole, found, err := image.Map(r.ctx, c, service.ID, r.path(), offset)
	if err == nil && !found {
		err = noFile(r.name, r.path())
	}
	out := fileMap{Runs: make([][2]uint64, len(runs)), Whole: whole}
	for i, run := range runs {
		out.Runs[i] = [2]uint64{run.Offset, run.End}
	}
	return out, err
}

func noFile(volume, path string) error {
	return fmt.Errorf("file %s of volume %q: %w", path, volume, replica.ErrNoImage)
}

// Map returns all ranges of a file that are not holes, in order.
func (c *Client) Map(ctx context.Context, name, path string) (runs []volume.Run, err error) {
	for offset := uint64(0); ; {
		part, err := getMap.ask(ctx, c, url.Values{"path": {inQuery(path)}, "offset": {strconv.FormatUint(offset, 10)}}, name)
		if err != nil {
			return nil, err
		}
		for _, r := range part.Runs {
			if len(runs) > 0 && r[0] == offset { // a long run takes several answers
				runs[len(runs)-1].End = r[1]
			} else {
				runs = append(runs, volume.Run{Offset: r[0], End: r[1]})
			}
			offset = r[1]
		}
		if part.Whole || len(part.Runs) == 0 {
			return runs, nil
		}
	}
}
