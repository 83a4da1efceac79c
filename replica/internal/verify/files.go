package verify

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"trinas/replica/internal/readback"
	"trinas/replica/internal/remote"
	"trinas/replica/text"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file is the first step of a verification: each node reads back the files that it needs at
// its next start.

// FileRequest asks a node to read back its own files, and those of its replica of one volume.
type FileRequest struct {
	Repair bool `json:"repair"`
	// Scheduled lets the node reuse a recent result for the files that all its volumes share.
	Scheduled bool `json:"scheduled"`
}

const (
	// maxFileFindings bounds the damaged files that a verification lists for one node.
	maxFileFindings = 16
	// optionalNodeTimeout bounds the wait for a node that stores no data of the volume.
	optionalNodeTimeout = 5 * time.Minute
)

func (vf *Verifier) answerFiles(ctx context.Context, id volume.ID, body, reply []byte) ([]byte, error) {
	var req FileRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	found, err := vf.Host.CheckFiles(ctx, id, req)
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(found)
	return append(reply, raw...), err
}

// fileAnswer is one node's answer to a FileRequest.
type fileAnswer struct {
	node  uint64
	found []readback.Damage
	err   error
}

// stepFiles has all nodes check their files at the same time. It must succeed on the members, which
// store the volume's data. The witness and other nodes with known damage take part if they answer.
func (p *pass) stepFiles(ctx context.Context, members, absent []uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	st, _ := p.g.Status()
	nodes := slices.Compact(slices.Sorted(slices.Values(slices.Concat(members, st.Voters, p.vf.Host.DamagedNodes()))))
	nodes = slices.DeleteFunc(nodes, func(id uint64) bool { return slices.Contains(p.FilesDone, id) || slices.Contains(absent, id) })
	answers, req := make(chan fileAnswer, len(nodes)), FileRequest{Repair: p.Repair, Scheduled: p.Scheduled}
	for _, id := range nodes {
		p.vf.Host.Go(func() {
			found, err := p.askForFiles(ctx, id, req, slices.Contains(members, id))
			answers <- fileAnswer{id, found, err}
		})
	}
	var failed error
	for range nodes {
		select {
		case a := <-answers:
			if a.err == nil {
				p.keepFiles(a)
			} else if slices.Contains(members, a.node) {
				failed = p.failureOf(a.node, a.err)
			}
		case <-ctx.Done():
			return errNotLeader
		}
	}
	if failed != nil {
		return failed
	}
	p.Files, p.FilesDone = false, nil
	if len(p.Findings) == 0 {
		return nil
	}
	return p.note(ctx) // a new leader would not find the repaired files again
}

// askForFiles returns the damaged files of one node. An older node checks nothing.
func (p *pass) askForFiles(ctx context.Context, node uint64, req FileRequest, required bool) (found []readback.Damage, err error) {
	if node == p.vf.Self {
		return p.vf.Host.CheckFiles(ctx, volume.ID(p.g.ID), req)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if required {
		defer p.cancelIfSilent(node, cancel)()
	} else {
		ctx, cancel = context.WithTimeout(ctx, optionalNodeTimeout)
		defer cancel()
	}
	if !p.vf.Net.Connected(node) {
		return nil, transport.ErrNotConnected
	}
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	raw, err := p.vf.Net.Call(ctx, node, newCall(p.g.ID, callFiles), body)
	if errors.Is(err, remote.ErrUnknownPart) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(raw, &found)
	return found, err
}

// keepFiles adds a node's damaged files to the findings. The node has already logged them.
func (p *pass) keepFiles(a fileAnswer) {
	p.FilesDone = append(p.FilesDone, a.node)
	for i, d := range a.found {
		if i < maxFileFindings && len(p.Findings) < maxFindings {
			p.Findings = append(p.Findings, Finding{Path: text.Name(d.Path), What: FoundFile, Detail: d.Cause,
				Nodes: p.vf.names([]uint64{a.node}), Time: time.Now().UTC(), Repaired: d.Repaired})
		} else if !d.Repaired {
			p.More++
		}
	}
}
