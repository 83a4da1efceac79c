package main

import (
	"context"
	"time"
)

// checkReport fails unless a report has the journal of trinas from each node that the arguments name.
const checkReport = `set -e
dir=$(mktemp -d)
timeout 60 trinas report - | tar -xz -C "$dir" --strip-components 1
fail() { cat "$dir/index.txt"; echo "$*"; exit 1; }
for node; do
	journal=$dir/nodes/$node/journal.txt
	grep -q 'trinas: peer-up: connected' "$journal" || fail "the journal of $node lacks its agent's lines"
	! grep -q "connected peer=$node" "$journal" || fail "the journal of $node is another node's"
	grep -q 'systemd: Started' "$journal" || fail "the journal of $node lacks systemd's lines"
	! grep -q 'another program' "$journal" || fail "the journal of $node has another program's line"
done
rm -r "$dir"
`

// report writes a report on the first node. The other nodes' journals come through trinas-journal.socket.
func (t *trial) report(ctx context.Context) error {
	args := []string{"-c", checkReport, "sh"}
	for _, m := range t.nodes {
		if _, err := m.Run(ctx, "systemd-cat", "echo", "a line of another program"); err != nil {
			return err
		}
		args = append(args, m.Name)
	}
	began := time.Now()
	if _, err := t.nodes[0].Run(ctx, "sh", args...); err != nil {
		return err
	}
	report("trinas report, with the journals of all nodes", time.Since(began), time.Minute)
	return nil
}
