// Package asktest pins the names and the JSON of the requests between agents. exchanges.txt has an
// example of each, in which every field is set. Only tests import the package.
//
// It must never derive an example from the types that it checks.
//
// Floor 1.
package asktest

import (
	"context"
	_ "embed"
	"strings"
	"testing"

	"trinas/agent/internal/ask"
)

//go:embed exchanges.txt
var exchanges string

// Exchange is a request and its reply, as they are sent.
type Exchange struct {
	Name           string // the topic, followed by a space and a variant if it has several forms
	Topic          string
	Request, Reply string
}

// Exchanges returns all examples.
func Exchanges() (all []Exchange) {
	for _, block := range strings.Split(strings.TrimSpace(exchanges), "\n\n")[1:] { // after the comment
		name, rest, _ := strings.Cut(block, "\n>")
		request, reply, _ := strings.Cut(rest, "\n<")
		topic, _, _ := strings.Cut(name, " ")
		all = append(all, Exchange{name, topic, strings.TrimSpace(request), strings.TrimSpace(reply)})
	}
	return all
}

// Check tests that the named example passes through the topic's handler and caller byte for byte.
func Check[In, Out any](t *testing.T, name string, topic ask.Topic[In, Out]) {
	t.Helper()
	for _, e := range Exchanges() {
		if e.Name == name {
			checkExchange(t, e, topic)
			return
		}
	}
	t.Errorf("exchanges.txt has no example %q", name)
}

// checkExchange relays the example: a handler of the topic calls an agent that expects the example's
// request and returns its reply.
func checkExchange[In, Out any](t *testing.T, e Exchange, topic ask.Topic[In, Out]) {
	t.Helper()
	agent := func(_ context.Context, _, name string, request []byte) ([]byte, error) {
		if name != e.Topic || string(request) != e.Request {
			t.Errorf("the request has changed:\n got %s %s\nwant %s %s", name, request, e.Topic, e.Request)
		}
		return []byte(e.Reply), nil
	}
	relay := topic.Handler(func(ctx context.Context, _ string, in In) (Out, error) { return topic.Call(ctx, agent, "n3", in) })
	if reply, err := relay(t.Context(), "n1", []byte(e.Request)); err != nil || string(reply) != e.Reply {
		t.Errorf("the reply to %s has changed (error: %v):\n got %s\nwant %s", e.Name, err, reply, e.Reply)
	}
}
