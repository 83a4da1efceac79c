package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"trinas/replica/text"
)

// route is a request as a pattern of http.ServeMux. In is the type of its body, and Out that of its
// answer.
type route[In, Out any] string

// none stands for a request without a body, or for the answer {}.
type none = struct{}

// request is a request as its handler sees it.
type request struct {
	*http.Request
	ctx   context.Context
	name  string // the {name} in its path
	query url.Values
}

// path returns the query parameter "path", which names a file.
func (r request) path() string { return string(text.ParseName(r.query.Get("path"))) }

// serve registers the handler of a route. The handler gets the result of service, which is the part of
// the agent that it needs. If there is none, the request fails with the error of service.
func serve[Service, In, Out any](mux *http.ServeMux, rt route[In, Out], service func() (Service, error), do func(Service, request, In) (Out, error)) {
	mux.HandleFunc(string(rt), func(w http.ResponseWriter, r *http.Request) {
		var s Service
		var out Out
		in, err := readBody[In](r)
		if err == nil {
			s, err = service()
		}
		if err == nil {
			out, err = do(s, request{r, r.Context(), r.PathValue("name"), r.URL.Query()}, in)
		}
		if err != nil {
			refuse(w, err)
			return
		}
		write(w, http.StatusOK, out)
	})
}

// readBody decodes the one JSON value of a request's body.
func readBody[In any](r *http.Request) (in In, err error) {
	switch into := any(&in).(type) {
	case *none:
	case *json.RawMessage: // meant for another agent, which checks it
		*into, err = io.ReadAll(r.Body) // bounded by maxRequestBytes
	default:
		dec := json.NewDecoder(r.Body)
		dec.DisallowUnknownFields()
		if err = dec.Decode(into); err == nil {
			if _, more := dec.Token(); more != io.EOF {
				err = errors.New("more than one JSON value")
			}
		}
	}
	if err != nil {
		return in, bodyError(err)
	}
	return in, nil
}

// newRequest returns the HTTP request of a route. names replace the wildcards of its path, in order.
func (rt route[In, Out]) newRequest(ctx context.Context, in In, query url.Values, names []string) (*http.Request, error) {
	method, pattern, _ := strings.Cut(string(rt), " ")
	segments := strings.Split(pattern, "/")
	for i, segment := range segments {
		if strings.HasPrefix(segment, "{") {
			segments[i], names = url.PathEscape(names[0]), names[1:]
		}
	}
	address := "http://agent" + strings.Join(segments, "/")
	if len(query) > 0 {
		address += "?" + query.Encode()
	}
	var body []byte
	if _, empty := any(in).(none); !empty {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, fmt.Errorf("encode request: %w", err)
		}
	}
	return http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
}

// call sends a request with a body, and decodes the answer.
func (rt route[In, Out]) call(ctx context.Context, c *Client, in In, names ...string) (out Out, err error) {
	req, err := rt.newRequest(ctx, in, nil, names)
	if err == nil {
		err = c.do(req, &out)
	}
	return out, err
}

// callAtLevel is call for a request that needs a level. An older agent refuses it, and names the remedy.
func (rt route[In, Out]) callAtLevel(ctx context.Context, c *Client, level int, in In, names ...string) (out Out, err error) {
	req, err := rt.newRequest(ctx, in, nil, names)
	if err == nil {
		req.Header.Set(LevelHeader, strconv.Itoa(level))
		err = c.do(req, &out)
	}
	return out, err
}

// ask is call for a request without a body.
func (rt route[In, Out]) ask(ctx context.Context, c *Client, query url.Values, names ...string) (out Out, err error) {
	req, err := rt.newRequest(ctx, *new(In), query, names)
	if err == nil {
		err = c.do(req, &out)
	}
	return out, err
}

// errorOf drops an empty answer.
func errorOf[Out any](_ Out, err error) error { return err }

// withFlag adds the query parameter key=1 if set is true.
func withFlag(query url.Values, key string, set bool) url.Values {
	if set {
		query.Set(key, "1")
	}
	return query
}
