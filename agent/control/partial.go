package control

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash/crc64"
	"net/http"
	"net/url"
	"slices"

	"trinas/replica"
	"trinas/replica/text"
)

// Partial is what has arrived of an import. The zero value stands for nothing.
type Partial struct {
	End       uint64 `json:"end"` // of its last piece
	DataBytes uint64 `json:"data_bytes"`
	Sum       string `json:"sum"` // of all pieces with their offsets
	// ContentSum is a CRC-64 of the blocks that are not all zeros, with their offsets. Unlike Sum, it does
	// not depend on where the source has holes. It is 0 if release 0.4.0 has received a part of the data.
	ContentSum uint64 `json:"content_sum,omitempty,string"`
}

// contentBlockBytes is the unit of ContentSum. Only pieces that begin at a multiple give comparable sums.
const contentBlockBytes = 4096

// HasSameContent reports whether two sources have had the same bytes so far.
func (p Partial) HasSameContent(other Partial) bool {
	return p.End == other.End && (p.Sum == other.Sum || p.ContentSum != 0 && p.ContentSum == other.ContentSum)
}

func (p *Partial) addContent(offset uint64, data []byte) {
	var zeros [contentBlockBytes]byte
	table, position := crc64.MakeTable(crc64.ECMA), make([]byte, 8)
	for block := range slices.Chunk(data, contentBlockBytes) {
		if !bytes.Equal(block, zeros[:len(block)]) {
			binary.BigEndian.PutUint64(position, offset)
			p.ContentSum = crc64.Update(crc64.Update(p.ContentSum, table, position), table, block)
		}
		offset += contentBlockBytes
	}
}

// Add takes in the next piece of a Source.
func (p *Partial) Add(offset uint64, data []byte) {
	if p.End == 0 || p.ContentSum != 0 {
		p.addContent(offset, data)
	}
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
