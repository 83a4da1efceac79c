package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/test/lab"
)

// status asks a node's agent.
func (t *trial) status(ctx context.Context, m *lab.Machine) (st control.Status, err error) {
	out, err := m.Run(ctx, "trinas", "status", "--json")
	if len(out) > 0 { // the exit status says how the cluster stands
		err = json.Unmarshal(out, &st)
	}
	if err == nil && (st.Status == nil || len(st.Volumes) == 0) {
		err = fmt.Errorf("%s has no volume yet", m.Name)
	}
	return st, err
}

func (t *trial) primary(ctx context.Context, m *lab.Machine) (string, error) {
	st, err := t.status(ctx, m)
	if err != nil {
		return "", err
	}
	for _, v := range st.Volumes {
		if v.Name == volumeName {
			return v.Primary, nil
		}
	}
	return "", fmt.Errorf("%s has no volume %s", m.Name, volumeName)
}

// settled waits until every node's agent runs and sees every replica UpToDate.
func (t *trial) settled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	for _, m := range t.nodes {
		err := m.Await(ctx, "all replicas UpToDate", func() error {
			st, err := t.status(ctx, m)
			if err != nil {
				return err
			}
			for _, v := range st.Volumes {
				if n := len(v.Replicas); st.Agent.State != control.Running || n != len(t.nodes) {
					return fmt.Errorf("state %s, %d replicas of %s", st.Agent.State, n, v.Name)
				}
				for _, r := range v.Replicas {
					if r.State != replica.UpToDate {
						return fmt.Errorf("the replica of %s on %s is %s", v.Name, r.Node, r.State)
					}
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// lead makes a node the primary.
func (t *trial) lead(ctx context.Context, m *lab.Machine) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	if now, err := t.primary(ctx, m); err != nil || now != m.Name {
		if _, err := m.Run(ctx, "trinas", "volume", "primary", volumeName, m.Name); err != nil {
			return err
		}
	}
	err := m.Await(ctx, "being the primary", func() error {
		if now, err := t.primary(ctx, m); err != nil || now != m.Name {
			return fmt.Errorf("the primary is %q (%v)", now, err)
		}
		return nil
	})
	return errors.Join(err, t.allGoOn(ctx))
}

// allGoOn waits until every writer has got an answer to a write that began after the call.
func (t *trial) allGoOn(ctx context.Context) error { return t.othersGoOn(ctx, nil) }

// othersGoOn is allGoOn without the writer of one node.
func (t *trial) othersGoOn(ctx context.Context, but *lab.Machine) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	for _, w := range t.writers {
		if w.on == but {
			continue
		}
		if err := w.goOn(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) forgetGaps() {
	for _, w := range t.writers {
		_, _ = w.gap() // an error of the writer comes again with the next call
	}
}

// reportGaps tells the longest gap of every writer, without that of one node (nil: of all).
func (t *trial) reportGaps(what string, but *lab.Machine, goal time.Duration) error {
	for _, w := range t.writers {
		if w.on == but {
			continue
		}
		gap, err := w.gap()
		if err != nil {
			return err
		}
		report(fmt.Sprintf("%s; longest gap of %s", what, w.who), gap, goal)
	}
	return nil
}
