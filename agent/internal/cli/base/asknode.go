package base

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/replica"
)

// MemberStatus returns the status of an agent that is a member of a cluster.
func MemberStatus(ctx context.Context, client *control.Client) (control.Status, error) {
	st, err := client.Status(ctx)
	if err == nil && st.Status == nil {
		p := HealthOf(st, nil).Problems[0]
		err = fmt.Errorf("%s: %s", p.Text, p.Next)
	}
	return st, err
}

// AskNode sends a request to the agent of a node, and returns its reply. st is the status of the
// local agent. The error names the node and the next step, separated by a semicolon.
func AskNode[In, Out any](ctx context.Context, client *control.Client, st control.Status, n replica.NodeStatus, topic ask.Topic[In, Out], request In) (reply Out, err error) {
	switch {
	case st.Node.Witness && n.ID != st.Node.ID:
		return reply, fmt.Errorf("a witness may not send requests to %s; run this command on a data node", n.Name)
	case !n.Connected:
		return reply, fmt.Errorf("%s is unreachable; start it, or repair its network", n.Name)
	}
	reply, err = topic.Call(ctx, client.Ask, n.Name, request)
	switch {
	case errors.Is(err, control.ErrUnknownTopic):
		return reply, fmt.Errorf("the agent on %s is too old for this; upgrade trinas there", n.Name)
	case errors.Is(err, context.DeadlineExceeded):
		return reply, fmt.Errorf("%s has not answered in time; see trinas status", n.Name)
	}
	return reply, err
}

// Warning makes a finding of a message that ends with a semicolon and the next step. do is the next
// step for any other message.
func Warning(name, message, do string) check.Finding {
	if cause, next, ok := strings.CutLast(message, "; "); ok {
		message, do = cause, next
	}
	return check.Finding{Check: name, Level: check.Warning, Text: message, Do: do}
}

func VolumeOf(ctx context.Context, client *control.Client, name string) (replica.VolumeStatus, error) {
	vs, err := client.Volumes(ctx)
	if err != nil {
		return replica.VolumeStatus{}, err
	}
	for _, v := range vs {
		if v.Name == name {
			return v, nil
		}
	}
	return replica.VolumeStatus{}, fmt.Errorf("volume %s: %w (see trinas volume list)", name, replica.ErrNoVolume)
}
