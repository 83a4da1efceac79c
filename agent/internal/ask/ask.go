// Package ask gives types to the requests that agents send each other with replica.Node.Ask. A feature
// declares each of its topics once, for both the caller and the handler. Requests and replies are JSON.
//
// It must never add anything to a request or a reply, because agents of different releases exchange
// them during an upgrade.
//
// Floor 0.
package ask

import (
	"context"
	"encoding/json"
	"fmt"
)

// Topic is the name of a request of type In, whose reply has type Out. It has at most 64 bytes.
type Topic[In, Out any] string

// NoBody is the In of a topic whose request is empty. The request of struct{} is "{}" instead, which can
// also pass through the control API. The handlers of both ignore the request's bytes.
type NoBody struct{}

// Sender delivers a request to the agent of a node, and returns its reply. It is replica.Node.Ask in
// an agent, and control.Client.Ask in a command.
type Sender func(ctx context.Context, node, topic string, body []byte) ([]byte, error)

// Call sends a request to the agent of a node once. It returns the errors of send unchanged.
func (t Topic[In, Out]) Call(ctx context.Context, send Sender, node string, in In) (Out, error) {
	var none, out Out
	var body []byte
	if _, empty := any(in).(NoBody); !empty {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return none, fmt.Errorf("encode the request %q: %w", t, err)
		}
	}
	reply, err := send(ctx, node, string(t), body)
	if err != nil {
		return none, err
	}
	if err := json.Unmarshal(reply, &out); err != nil {
		return none, fmt.Errorf("node %s: its reply to the request %q cannot be read: %w", node, t, err)
	}
	return out, nil
}

// Answer answers a request from the agent of the named node, which may be this node. Another node
// receives its error as text, in a replica.DeclinedError.
type Answer[In, Out any] func(ctx context.Context, from string, in In) (Out, error)

// Handler is an Answer for encoded requests and replies.
type Handler func(ctx context.Context, from string, body []byte) ([]byte, error)

// Handlers holds an agent's handlers by topic. It must be complete before the first request arrives,
// because a caller concludes from an unknown topic that the agent is too old.
type Handlers map[string]Handler

// Handle adds the topic to handlers. It panics if another topic has the same name.
func (t Topic[In, Out]) Handle(handlers Handlers, answer Answer[In, Out]) {
	if handlers[string(t)] != nil {
		panic(fmt.Sprintf("two topics are named %q", t))
	}
	handlers[string(t)] = t.Handler(answer)
}

// Handler returns the handler that decodes a request, calls answer, and encodes the reply.
func (t Topic[In, Out]) Handler(answer Answer[In, Out]) Handler {
	return func(ctx context.Context, from string, body []byte) ([]byte, error) {
		var in In
		switch any(in).(type) {
		case NoBody, struct{}:
		default:
			if err := json.Unmarshal(body, &in); err != nil {
				return nil, fmt.Errorf("decode the request %q: %w", t, err)
			}
		}
		out, err := answer(ctx, from, in)
		if err != nil {
			return nil, err
		}
		return json.Marshal(out)
	}
}

// With returns the Answer of a service that may not be running. It calls service for each request, and
// declines the request with its error. method is usually a method expression.
func With[S, In, Out any](service func() (S, error), method func(S, context.Context, string, In) (Out, error)) Answer[In, Out] {
	return func(ctx context.Context, from string, in In) (out Out, err error) {
		s, err := service()
		if err != nil {
			return out, err
		}
		return method(s, ctx, from, in)
	}
}
