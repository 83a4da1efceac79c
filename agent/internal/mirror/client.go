package mirror

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

const (
	dialLimit = 4 * time.Second
	// stallLimit is how long a connection may deliver nothing. It exceeds requestLimit.
	stallLimit = 30 * time.Second
	readBytes  = 32 << 10
)

// client calls a source. It uses one of its nodes until that fails, and then the next.
type client struct {
	dial      func(ctx context.Context, address string) (net.Conn, error)
	keys      func(ctx context.Context) ([]storedKey, error)
	transport *http.Transport
	limiter   *rate.Limiter
	received  atomic.Uint64 // bytes

	mu        sync.Mutex
	addresses []string
	current   int
}

func (s *Service) newClient(addresses []string, keys func(context.Context) ([]storedKey, error)) *client {
	c := &client{dial: s.Dial, keys: keys, addresses: addresses, limiter: rate.NewLimiter(rate.Inf, readBytes)}
	c.transport = &http.Transport{DialTLSContext: c.connect, DisableCompression: true, MaxResponseHeaderBytes: 4 << 10,
		MaxIdleConnsPerHost: shortTransfers + longStreams, IdleConnTimeout: stallLimit - 2*time.Second}
	return c
}

func (c *client) close() { c.transport.CloseIdleConnections() }

func (c *client) configure(m mirrorSettings) {
	if limit := rate.Limit(m.RateBytesPerSecond); limit == 0 {
		c.limiter.SetLimit(rate.Inf)
	} else {
		c.limiter.SetLimit(limit)
		c.limiter.SetBurst(int(max(readBytes, min(m.RateBytesPerSecond/4, 16<<20))))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.addresses, m.Addresses) {
		c.addresses, c.current = m.Addresses, 0
	}
}

// connect tries each key, because the outcome of a renewal can be unknown.
func (c *client) connect(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	keys, err := c.keys(ctx)
	for _, k := range keys {
		var config *tls.Config
		var raw net.Conn
		if config, err = k.Secret.tlsConfig(mirrorRole, sourceRole); err == nil {
			raw, err = c.dial(ctx, address)
		}
		if err != nil {
			return nil, err
		}
		conn := tls.Client(c.meter(raw), config)
		if err = conn.HandshakeContext(ctx); err == nil {
			return conn, nil
		}
		conn.Close()
		if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
			err = errors.New("it does not accept the key, or its volume has no primary")
		}
	}
	return nil, err
}

// meteredConn reads within the mirror's rate, and fails when it stalls.
type meteredConn struct {
	net.Conn
	client *client
	closed chan struct{}
	once   sync.Once
}

func (c *client) meter(conn net.Conn) net.Conn {
	return &meteredConn{Conn: conn, client: c, closed: make(chan struct{})}
}

func (c *meteredConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(stallLimit)) // the read fails if this has
	n, err := c.Conn.Read(p[:min(len(p), readBytes)])
	c.client.received.Add(uint64(n))
	if delay := c.client.limiter.ReserveN(time.Now(), n).Delay(); delay > 0 {
		select {
		case <-time.After(delay):
		case <-c.closed:
		}
	}
	return n, err
}

func (c *meteredConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallLimit)) // also of the read that waits for the reply
	return c.Conn.Write(p)
}

func (c *meteredConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// post sends a request to one node, and returns the body of a successful reply.
func (c *client) post(ctx context.Context, address, route string, body []byte) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, (&url.URL{Scheme: "https", Host: address, Path: route}).String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := c.transport.RoundTrip(req) // which follows no redirection
	if err != nil {
		c.close() // each idle connection that has died too would cost stallLimit
		return nil, fmt.Errorf("%w at %s: %s", errUnavailable, address, clip(err.Error()))
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	var r refusal
	_ = decodeBody(resp.Body, &r) // then it gives no reason
	switch resp.StatusCode {
	case http.StatusGone:
		return nil, errPointGone
	case http.StatusTooManyRequests:
		return nil, errTooManyHolds
	case http.StatusNotFound:
		return nil, fmt.Errorf("%w %s: upgrade trinas there", errUnknownRoute, route)
	case http.StatusForbidden:
		c.close() // the other connections have the same former key
		fallthrough
	case http.StatusServiceUnavailable:
		return nil, fmt.Errorf("%w at %s: %s", errUnavailable, address, clip(r.Error))
	}
	return nil, fmt.Errorf("%w: %s", errRefused, clip(r.Error))
}

func decodeBody(body io.ReadCloser, into any) error {
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, maxMessageBytes))
	if err != nil {
		return fmt.Errorf("%w: %s", errUnavailable, clip(err.Error()))
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("the source's reply is invalid or too large: %s", clip(err.Error()))
	}
	return nil
}

// open sends a request to each node in turn, and to the first one again, whose connection may only
// have been stale.
func (c *client) open(ctx context.Context, route string, req any) (body io.ReadCloser, err error) {
	raw, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	addresses, first := c.addresses, c.current
	c.mu.Unlock()
	for try := range len(addresses) + 1 {
		address := addresses[(first+try)%len(addresses)]
		if body, err = c.post(ctx, address, route, raw); !errors.Is(err, errUnavailable) {
			c.use(address)
			return body, err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

func (c *client) use(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = max(0, slices.Index(c.addresses, address))
}

// avoid makes the next request begin with another node, after a stream has failed.
func (c *client) avoid() {
	c.close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = (c.current + 1) % len(c.addresses)
}

// callLimit ends a call whose reply only trickles.
const callLimit = 5 * time.Minute

func (c *client) call(ctx context.Context, route string, req, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	body, err := c.open(ctx, route, req)
	if err != nil {
		return err
	}
	return decodeBody(body, reply)
}

// probeLimit is how long a site that is gone delays a takeover.
const probeLimit = 5 * time.Second

// probe asks all nodes at once, on new connections, and uses the first that answers.
func (c *client) probe(ctx context.Context) (h hello, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	c.close()
	c.mu.Lock()
	addresses := c.addresses
	c.mu.Unlock()
	hellos, errs := make([]hello, len(addresses)), make([]error, len(addresses))
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() {
			body, err := c.post(ctx, address, routeHello, []byte("{}"))
			if err == nil {
				err = decodeBody(body, &hellos[i])
			}
			if errs[i] = err; err == nil {
				cancel()
			}
		})
	}
	asking.Wait()
	at := slices.Index(errs, nil)
	if at < 0 {
		return h, errs[0]
	}
	c.use(addresses[at])
	return hellos[at], nil
}
