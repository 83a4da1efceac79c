package control

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// fileMap is the answer to GET /v1/volumes/NAME/map?path=PATH&offset=BYTE: the next ranges of a file that are no holes.
type fileMap struct {
	Runs  [][2]uint64 `json:"runs"`  // first byte, and the one behind the last
	Whole bool        `json:"whole"` // there are no others; else ask again from the last one's end on
}

func (s *Server) fileMap(w http.ResponseWriter, r *http.Request) {
	name, path := r.PathValue("name"), string(text.ParseName(r.URL.Query().Get("path")))
	offset, err := strconv.ParseUint(cmp.Or(r.URL.Query().Get("offset"), "0"), 10, 63)
	if err != nil {
		refuse(w, http.StatusBadRequest, &Error{Text: "offset is not a number of bytes", Hint: "give the end of the last run, or none"})
		return
	}
	s.withCluster(w, func(c Cluster) (any, error) {
		service, err := usable(r.Context(), c, name)
		if err == nil {
			err = c.KnowDisks(r.Context(), service.ID) // maps came with them
		}
		if err != nil {
			return nil, err
		}
		runs, whole, found, err := image.Map(r.Context(), c, service.ID, path, offset)
		if err == nil && !found {
			err = noFile(name, path)
		}
		out := fileMap{Runs: make([][2]uint64, len(runs)), Whole: whole}
		for i, run := range runs {
			out.Runs[i] = [2]uint64{run.Offset, run.End}
		}
		return out, err
	})
}

func noFile(volume, path string) error {
	return fmt.Errorf("file %s of volume %q: %w", path, volume, replica.ErrNoImage)
}

// Map gives all ranges of a file that are no holes, in order.
func (c *Client) Map(ctx context.Context, name, path string) (runs []volume.Run, err error) {
	for offset := uint64(0); ; {
		var part fileMap
		query := url.Values{"path": {inQuery(path)}, "offset": {strconv.FormatUint(offset, 10)}}
		if err := c.do(ctx, http.MethodGet, "/v1/volumes/"+url.PathEscape(name)+"/map?"+query.Encode(), nil, &part); err != nil {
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
