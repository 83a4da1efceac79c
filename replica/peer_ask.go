package replica

import (
	"context"
	"errors"
	"fmt"

	"trinas/replica/internal/call"
	"trinas/replica/transport"
)

// maxTopicBytes limits the length of the topic of a request to another agent.
const maxTopicBytes = 64

// Ask sends body to the agent of a node, which may be this node, and returns the reply from its
// Options.Answer. topic selects the handler there; the bytes are opaque to this package. The reply
// is at most transport.MaxFrameBytes long. If the node is unreachable, the error matches
// ErrNotConnected, and the node has not received the request.
func (n *Node) Ask(ctx context.Context, node, topic string, body []byte) ([]byte, error) {
	if len(topic) > maxTopicBytes {
		return nil, fmt.Errorf("topic %q: more than %d bytes", topic, maxTopicBytes)
	}
	if node == n.identity.Name {
		return n.answerHere(ctx, n.id, topic, body)
	}
	for _, m := range n.cluster.State().Nodes {
		if m.Name != node {
			continue
		}
		head := append([]byte{call.Ask, byte(len(topic))}, topic...)
		answer, err := n.net.Call(ctx, m.ID, head, body)
		if err != nil {
			if remote := (*transport.RemoteError)(nil); errors.As(err, &remote) {
				return nil, &DeclinedError{Node: node, Text: remote.Text}
			}
			return nil, fmt.Errorf("node %s: %w", node, err)
		}
		return answer, nil
	}
	return nil, fmt.Errorf("no node is named %q (see trinas status)", node)
}

// DeclinedError is an error that another node's agent returned.
type DeclinedError struct{ Node, Text string }

func (e *DeclinedError) Error() string { return fmt.Sprintf("node %s: %s", e.Node, e.Text) }

// ErrNotConnected means that there is no connection to the node that was asked.
var ErrNotConnected = transport.ErrNotConnected

// answerAsk handles an Ask request from the agent of node from.
func (n *Node) answerAsk(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < 2 || len(req) < 2+int(req[1]) || req[1] > maxTopicBytes {
		return nil, errors.New("call is too short")
	}
	topic, body := req[2:2+req[1]], req[2+req[1]:]
	answer, err := n.answerHere(ctx, from, string(topic), body)
	return append(reply, answer...), err
}

func (n *Node) answerHere(ctx context.Context, from uint64, topic string, body []byte) ([]byte, error) {
	if n.opt.Answer == nil {
		return nil, errors.New("the agent is not ready to answer yet")
	}
	return n.opt.Answer(ctx, n.cluster.NodeName(from), topic, body)
}

// Primary returns the name of a volume's primary according to the local replica, or "" if that
// replica knows of none. It never blocks. ok is false if this node has no replica of the volume in
// service.
func (n *Node) Primary(name string) (primary string, ok bool) {
	s := n.cluster.State()
	v := s.Volume(name)
	if v == nil {
		return "", false
	}
	g := n.replicas.Get(uint64(v.ID))
	if g == nil {
		return "", false
	}
	leader := g.Leader()
	if leader == 0 {
		return "", true
	}
	return n.cluster.NodeName(leader), true
}
