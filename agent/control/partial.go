package control

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"net/http"
	"net/url"

	"trinas/replica"
	"trinas/replica/text"
)

// Partial is what has arrived of an import. The zero value stands for nothing.
type Partial struct {
	End       uint64 `json:"end"` // of its last piece
	DataBytes uint64 `json:"data_bytes"`
	Sum       string `json:"sum"` // of all pieces with their offsets
}

// Add takes in the next piece of a Source.
func (p *Partial) Add(offset uint64, data []byte) {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64([]byte(p.Sum), offset))
	h.Write(data)
	p.End, p.DataBytes, p.Sum = offset+uint64(len(data)), p.DataBytes+uint64(len(data)), hex.EncodeToString(h.Sum(nil))
}

// PartialKeeper is a Files that keeps interrupted imports.
type PartialKeeper interface {
	// Partial returns what has arrived for a path. With discard it also removes that.
	Partial(ctx context.Context, v replica.Service, path text.Name, discard bool) (Partial, error)
}

func (s *Server) partialRoutes(mux *http.ServeMux) {
	for _, rt := range []route[none, Partial]{getPartial, deletePartial} {
		serve(mux, rt, s.fileAgent, func(_ FileAgent, r request, _ none) (Partial, error) {
			f, v, err := s.filesOf(r.ctx, r.name)
			keeper, ok := f.(PartialKeeper)
			if err != nil || !ok {
				return Partial{}, err
			}
			return keeper.Partial(r.ctx, v, text.Name(r.path()), rt == deletePartial)
		})
	}
}

// Partial returns what has arrived of an interrupted import.
func (c *Client) Partial(ctx context.Context, volume string, path text.Name) (Partial, error) {
	return getPartial.ask(ctx, c, url.Values{"path": {inQuery(string(path))}}, volume)
}

// DiscardPartial removes that, and returns it.
func (c *Client) DiscardPartial(ctx context.Context, volume string, path text.Name) (Partial, error) {
	return deletePartial.ask(ctx, c, url.Values{"path": {inQuery(string(path))}}, volume)
}
