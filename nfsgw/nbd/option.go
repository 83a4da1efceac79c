package nbd

import (
	"encoding/binary"
	"strings"
	"unicode/utf8"
)

// maxStringBytes is the longest string of the protocol.
const maxStringBytes = 4096

// allocation is the only supported metadata context, and allocationID is its ID.
const (
	allocation   = "base:allocation"
	allocationID = 1
)

// infoRequest is the data of the options INFO and GO.
type infoRequest struct {
	name                      string
	wantsName, wantsBlockSize bool
}

// decodeInfoRequest decodes
//
//	| length 4 | name | count 2 | count times a type of information 2 |
func decodeInfoRequest(b []byte) (a infoRequest, ok bool) {
	if a.name, b, ok = cutString(b); !ok || len(b) < 2 || len(b) != 2+2*int(binary.BigEndian.Uint16(b)) {
		return a, false
	}
	for b = b[2:]; len(b) > 0; b = b[2:] {
		switch binary.BigEndian.Uint16(b) {
		case infoName:
			a.wantsName = true
		case infoBlockSize:
			a.wantsBlockSize = true
		}
	}
	return a, true
}

// queries is the data of LIST_META_CONTEXT and SET_META_CONTEXT.
type queries struct {
	export string
	none   bool // there are no queries
	exact  bool // a query names base:allocation
	all    bool // a query names the whole base: namespace
}

// decodeQueries decodes
//
//	| length 4 | export's name | count 4 | count times: | length 4 | query | |
func decodeQueries(b []byte) (q queries, ok bool) {
	if q.export, b, ok = cutString(b); !ok || len(b) < 4 {
		return q, false
	}
	count := binary.BigEndian.Uint32(b)
	b = b[4:]
	q.none = count == 0
	for ; count > 0; count-- { // bounded by len(b): each query consumes at least 4 bytes
		var query string
		if query, b, ok = cutString(b); !ok || !strings.Contains(query, ":") {
			return q, false
		}
		q.exact = q.exact || query == allocation
		q.all = q.all || query == "base:"
	}
	return q, len(b) == 0
}

// cutString removes a length-prefixed string from the front of b.
func cutString(b []byte) (s string, rest []byte, ok bool) {
	if len(b) < 4 {
		return "", nil, false
	}
	n := binary.BigEndian.Uint32(b)
	b = b[4:]
	if uint64(n) > uint64(len(b)) {
		return "", nil, false
	}
	s = string(b[:n])
	return s, b[n:], validString(s)
}

// validString reports whether the protocol allows s as a string.
func validString(s string) bool {
	return len(s) <= maxStringBytes && utf8.ValidString(s) && !strings.Contains(s, "\x00")
}

// listContexts handles LIST_META_CONTEXT and SET_META_CONTEXT. Every export supports
// base:allocation, so the backend is not called. GO reports later whether the export exists. A
// META_CONTEXT reply holds:
//
//	| number 4 | name |
func (h *handshake) listContexts(option uint32, q *queries) error {
	found, id := q.exact, uint32(allocationID)
	if option == optListContext {
		found, id = found || q.all || q.none, 0
	} else {
		h.selected, h.context = found, q.export
	}
	var b []byte
	if found {
		b = appendAnswer(b, option, repContext, 4+len(allocation))
		b = binary.BigEndian.AppendUint32(b, id)
		b = append(b, allocation...)
	}
	return h.sendHandshake(appendAnswer(b, option, repAck, 0))
}
