package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/replica"
)

// memberStatus returns the status of an agent that is a member of a cluster.
func memberStatus(ctx context.Context, client *control.Client) (control.Status, error) {
	st, err := client.Status(ctx)
	if err == nil && st.Status == nil {
		p := healthOf(st, nil).Problems[0]
		err = fmt.Errorf("%s: %s", p.Text, p.Next)
	}
	return st, err
}

// askNode sends a request to the agent of a node, and decodes its reply. st is the status of the
// local agent. The error names the node and the next step, separated by a semicolon.
func askNode(ctx context.Context, client *control.Client, st control.Status, n replica.NodeStatus, topic string, request, reply any) error {
	switch {
	case st.Node.Witness && n.ID != st.Node.ID:
		return fmt.Errorf("a witness may not send requests to %s; run this command on a data node", n.Name)
	case !n.Connected:
		return fmt.Errorf("%s is unreachable; start it, or repair its network", n.Name)
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	raw, err := client.Ask(ctx, n.Name, topic, body)
	switch {
	case err == nil:
		return json.Unmarshal(raw, reply)
	case errors.Is(err, control.ErrUnknownTopic):
		return fmt.Errorf("the agent on %s is too old for this; upgrade trinas there", n.Name)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%s has not answered in time; see trinas status", n.Name)
	}
	return err
}

// warning makes a finding of a message that ends with a semicolon and the next step. do is the next
// step for any other message.
func warning(name, message, do string) check.Finding {
	if i := strings.LastIndex(message, "; "); i >= 0 {
		message, do = message[:i], message[i+2:]
	}
	return check.Finding{Check: name, Level: check.Warning, Text: message, Do: do}
}
