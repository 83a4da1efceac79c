package ask

import (
	"context"
	"errors"
	"strings"
	"testing"
)

type greeting struct {
	Text string `json:"text"`
}

const greet Topic[greeting, []string] = "greet"

type greeter struct{ name string }

func (g *greeter) answer(_ context.Context, from string, in greeting) ([]string, error) {
	return []string{from, in.Text, g.name}, nil
}

// Goal: a request reaches its service with the caller's name. While the service is not running, the
// caller gets the reason.
func TestTopic_CallAndHandle(t *testing.T) {
	var running *greeter
	starting := errors.New("starting")
	handlers := Handlers{}
	greet.Handle(handlers, With(func() (*greeter, error) {
		if running == nil {
			return nil, starting
		}
		return running, nil
	}, (*greeter).answer))
	send := func(ctx context.Context, node, topic string, body []byte) ([]byte, error) {
		if node != "n2" || string(body) != `{"text":"hello"}` {
			t.Errorf("sent %s to %s", body, node)
		}
		return handlers[topic](ctx, "n1", body)
	}
	if _, err := greet.Call(t.Context(), send, "n2", greeting{"hello"}); err != starting {
		t.Errorf("before the start: %v", err)
	}
	running = &greeter{"n2"}
	if reply, err := greet.Call(t.Context(), send, "n2", greeting{"hello"}); err != nil || strings.Join(reply, " ") != "n1 hello n2" {
		t.Errorf("%q, %v", reply, err)
	}
}

// Goal: a field of a newer release is ignored. Bytes that cannot be decoded reach neither the service
// nor the caller, and the error names the topic.
func TestTopic_Decoding(t *testing.T) {
	handle := greet.Handler(new(greeter).answer)
	if _, err := handle(t.Context(), "n1", []byte(`{"text":"hello","newer":1}`)); err != nil {
		t.Error(err)
	}
	for _, body := range []string{"", "{", `{"text":1}`} {
		if reply, err := handle(t.Context(), "n1", []byte(body)); err == nil || !strings.Contains(err.Error(), `"greet"`) {
			t.Errorf("request %q: %s, %v", body, reply, err)
		}
	}
	send := func(context.Context, string, string, []byte) ([]byte, error) { return []byte(`["partial",1]`), nil }
	if reply, err := greet.Call(t.Context(), send, "n2", greeting{}); reply != nil || err == nil || !strings.Contains(err.Error(), `node n2: its reply to the request "greet"`) {
		t.Errorf("%q, %v", reply, err)
	}
}

// Goal: a request without content is sent as its type says, and is accepted in both forms.
func TestTopic_EmptyRequests(t *testing.T) {
	checkEmpty[NoBody](t, "")
	checkEmpty[struct{}](t, "{}")
}

func checkEmpty[In any](t *testing.T, want string) {
	topic := Topic[In, int]("count")
	handle := topic.Handler(func(context.Context, string, In) (int, error) { return 7, nil })
	for _, received := range []string{"", "{}"} {
		send := func(ctx context.Context, _, _ string, body []byte) ([]byte, error) {
			if string(body) != want {
				t.Errorf("%T: sent %q, want %q", topic, body, want)
			}
			return handle(ctx, "n1", []byte(received))
		}
		if n, err := topic.Call(t.Context(), send, "n2", *new(In)); n != 7 || err != nil {
			t.Errorf("%T, request %q: %d, %v", topic, received, n, err)
		}
	}
}

// Goal: a feature cannot silently take over another one's topic.
func TestTopic_HandleTwice(t *testing.T) {
	handlers := Handlers{}
	greet.Handle(handlers, nil)
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	Topic[int, int](greet).Handle(handlers, nil)
}
