package replica

import (
	"context"
	"encoding/json"
	"fmt"

	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
)

// This file implements how data nodes deal with a witness. A witness may run in a less secure
// location, so it gets only the information and trust that voting requires. It receives no file
// data, no file names and no CA key, and it makes no decisions.
//
//	call.State   | kind 1 | JSON, stateAsked |  ->  JSON, stateTold; empty if no state is newer

// stateVersion identifies a version of the cluster state by the last log entry applied to it.
type stateVersion struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// after reports whether p is newer than other. It compares the terms first, because after a forced
// recovery the surviving node may have a shorter log than the lost nodes had.
func (p stateVersion) after(other stateVersion) bool {
	return p.Term > other.Term || p.Term == other.Term && p.Index > other.Index
}

func versionOf(c *catalog.Catalog) (p stateVersion) {
	p.Index, p.Term = c.Applied()
	return p
}

// stateAsked is the request of call.State, and stateTold is the response.
type stateAsked struct {
	Has     stateVersion `json:"has"`
	Current bool         `json:"current,omitempty"` // include all that was committed before the call
}

type stateTold struct {
	At    stateVersion    `json:"at"`
	State json.RawMessage `json:"state"`
}

// witnessMay reports whether a witness is allowed to make a call of the given kind.
func witnessMay(kind byte) bool {
	switch kind {
	case call.Status, call.ProbeDisks, call.Shutdown, call.Probe, call.Recall, call.Incarnation, call.Loss, call.Address, call.State, call.Certify:
		return true
	}
	return false
}

func (n *Node) answerState(ctx context.Context, req, reply []byte) ([]byte, error) {
	if err := n.env.RequireData(); err != nil { // two nodes without a log would ask each other forever
		return nil, err
	}
	var asked stateAsked
	if err := json.Unmarshal(req[1:], &asked); err != nil {
		return nil, fmt.Errorf("decode the question for the cluster's state: %w", err)
	}
	if asked.Current {
		if err := n.cluster.CatchUp(ctx); err != nil {
			return nil, err
		}
	}
	if !versionOf(n.cluster).after(asked.Has) {
		return reply, nil
	}
	data, index, term, err := n.cluster.ForWitness()
	if err == nil {
		data, err = json.Marshal(stateTold{At: stateVersion{term, index}, State: data})
	}
	return append(reply, data...), err
}
