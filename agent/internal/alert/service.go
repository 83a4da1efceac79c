package alert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// This file connects the agent to trinas-alert.service, which runs sendmail or the command outside
// the agent's sandbox. One connection carries one request and its reply, as JSON. A request has
// only the text. The service reads the recipients and the command from the configuration file.

const (
	maxDeliveries   = 4 // at the same time
	maxRequestBytes = 1 << 20
	// serviceSlack is the time for starting the service, and for a request or reply in transit.
	serviceSlack = 5 * time.Second
)

type request struct {
	// Without either, it is a Check.
	Message *Message `json:"message,omitempty"`
	Changes []Change `json:"changes,omitempty"`
}

type reply struct {
	Target  string `json:"target,omitempty"`
	Error   string `json:"error,omitempty"`
	Partial bool   `json:"partial,omitempty"` // the error is a partialError
}

// Service is a Channel that delivers through the process that listens at this Unix socket.
type Service string

// Send implements Channel.
func (s Service) Send(ctx context.Context, m Message) (string, error) {
	return s.ask(ctx, request{Message: &m}, sendTimeout)
}

// Check implements Channel.
func (s Service) Check(ctx context.Context) (string, error) {
	return s.ask(ctx, request{}, checkTimeout)
}

// Record implements Channel.
func (s Service) Record(ctx context.Context, changes []Change) error {
	_, err := s.ask(ctx, request{Changes: changes}, proxmoxTimeout)
	return err
}

func (s Service) ask(ctx context.Context, req request, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit+serviceSlack)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", string(s))
	if err != nil {
		return "", fmt.Errorf("trinas-alert.socket is not listening (%w); run systemctl enable --now trinas-alert.socket", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	var r reply
	if err = json.NewEncoder(conn).Encode(req); err == nil {
		err = json.NewDecoder(io.LimitReader(conn, maxRequestBytes)).Decode(&r)
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("trinas-alert.service has not answered (%w); see systemctl status trinas-alert", err)
	case r.Partial:
		return r.Target, partialError{errors.New(r.Error)}
	case r.Error != "":
		return r.Target, errors.New(r.Error)
	}
	return r.Target, nil
}

// Serve answers the requests of Service until ctx ends, and then closes socket. It calls open for
// each request, so that the channel follows the configuration file.
func Serve(ctx context.Context, socket net.Listener, open func() Channel) error {
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	var serving sync.WaitGroup
	defer serving.Wait()
	slots := make(chan struct{}, maxDeliveries)
	for {
		slots <- struct{}{}
		conn, err := socket.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept a request for an alert: %w", err)
		}
		serving.Go(func() {
			defer func() { <-slots }()
			answer(ctx, conn, open)
		})
	}
}

// answer serves one connection, and closes it.
func answer(ctx context.Context, conn net.Conn, open func() Channel) {
	var watching sync.WaitGroup
	defer watching.Wait()
	defer conn.Close()
	var req request
	_ = conn.SetReadDeadline(time.Now().Add(serviceSlack))
	if json.NewDecoder(io.LimitReader(conn, maxRequestBytes)).Decode(&req) != nil {
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	// If the agent gives up, another node will send the message. So this delivery must end.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() {
		_, _ = io.Copy(io.Discard, conn)
		cancel()
	})
	var r reply
	var err error
	switch channel := open(); {
	case req.Changes != nil:
		err = channel.Record(ctx, req.Changes[:min(len(req.Changes), maxChanges)])
	case req.Message == nil:
		r.Target, err = channel.Check(ctx)
	default:
		r.Target, err = channel.Send(ctx, *req.Message)
	}
	if err != nil {
		r.Error, r.Partial = err.Error(), isPartial(err)
	}
	_ = json.NewEncoder(conn).Encode(r) // the agent may be gone
}
