// Package space answers trinas df: it attributes each volume's used space to guests, images and
// other content, and forecasts when the volume will be full.
//
// It must never change a volume, and never waits long for one that has no primary.
//
// Floor 6.
package space

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/ask"
	"trinas/replica"
	"trinas/replica/volume"
)

// topic asks the primary for a volume's content.
const topic ask.Topic[request, control.VolumeSpace] = "space"

const (
	catchUpWait = 500 * time.Millisecond // for the local replica
	primaryWait = 3 * time.Second        // for a reply of the primary, and for qcow2 headers
	concurrency = 8                      // volumes that are examined at once
)

type request struct {
	Volume volume.ID `json:"volume"`
}

// Report returns the space of a volume, or of all volumes if name is "".
func Report(ctx context.Context, node *replica.Node, history *History, name string, images bool) (control.Space, error) {
	if node.IsWitness() {
		return control.Space{}, replica.ErrWitness
	}
	if name != "" {
		if err := checkExists(ctx, node, name); err != nil {
			return control.Space{}, err
		}
	}
	all := node.Status(ctx).Volumes
	growth := history.forecast(all)
	all = slices.DeleteFunc(all, func(v replica.VolumeStatus) bool { return name != "" && v.Name != name })
	out := control.Space{Volumes: make([]control.VolumeSpace, len(all))}
	slots := make(chan struct{}, concurrency)
	var examining sync.WaitGroup
	for i, v := range all {
		slots <- struct{}{}
		examining.Go(func() {
			defer func() { <-slots }()
			s := contentOf(ctx, node, v)
			addCapacity(&s, v)
			if pool := v.Pool(); pool != replica.DefaultPool {
				s.Pool = pool
			}
			if s.Growth = growth[v.ID]; !images {
				s.Guests = nil
			}
			out.Volumes[i] = s
		})
	}
	examining.Wait()
	return out, nil
}

// checkExists fails if there is no such volume, or if no majority answers whether there is one.
func checkExists(ctx context.Context, node *replica.Node, name string) error {
	_, err := node.Service(ctx, name)
	if err != nil && !errors.Is(err, replica.ErrNoVolume) { // Service returns busy nodes little time
		ctx, cancel := context.WithTimeout(ctx, primaryWait)
		defer cancel()
		_, err = node.AwaitService(ctx, name)
	}
	return err
}

// diskFree returns a volume's free space without regard to its quota.
func diskFree(v replica.VolumeStatus) uint64 { return max(v.FreeBytes, v.DiskFreeBytes) }

// addCapacity derives the capacity from s.UsedBytes, which is more recent than v.UsedBytes.
func addCapacity(s *control.VolumeSpace, v replica.VolumeStatus) {
	if s.Volume, s.QuotaBytes, s.Served = v.Name, v.QuotaBytes, v.FreeKnown(); !s.Served {
		return
	}
	if s.FreeBytes = diskFree(v); v.QuotaBytes > 0 {
		s.FreeBytes = min(s.FreeBytes, v.QuotaBytes-min(s.UsedBytes, v.QuotaBytes))
	}
	s.CapacityBytes = s.UsedBytes + s.FreeBytes
}

// contentOf examines the local replica. If that is missing or behind, it asks the primary.
func contentOf(ctx context.Context, node *replica.Node, v replica.VolumeStatus) control.VolumeSpace {
	local, err := examine(ctx, node, v.ID)
	if err == nil && !local.Outdated {
		return local
	}
	remote, remoteErr := askPrimary(ctx, node, v)
	switch {
	case remoteErr == nil:
		return remote
	case err == nil:
		return local
	}
	return control.VolumeSpace{UsedBytes: v.UsedBytes, SizeUnknown: v.SizeUnknown, Other: []control.ContentSpace{}, Error: remoteErr.Error()}
}

func askPrimary(ctx context.Context, node *replica.Node, v replica.VolumeStatus) (control.VolumeSpace, error) {
	if v.Primary == "" {
		return control.VolumeSpace{}, errors.New("it has no primary, and this node has no replica in service: see trinas status")
	}
	ctx, cancel := context.WithTimeout(ctx, primaryWait)
	defer cancel()
	return topic.Call(ctx, node.Ask, v.Primary, request{v.ID})
}

// Register adds the topic of trinas df. node returns the agent's node, or why it has none.
func Register(handlers ask.Handlers, node func() (*replica.Node, error)) {
	topic.Handle(handlers, func(ctx context.Context, _ string, req request) (control.VolumeSpace, error) {
		n, err := node()
		if err != nil {
			return control.VolumeSpace{}, err
		}
		return examine(ctx, n, req.Volume)
	})
}

// examine returns the content of this node's replica, without the capacity.
func examine(ctx context.Context, node *replica.Node, id volume.ID) (control.VolumeSpace, error) {
	catchUp, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	usage, current, err := node.Usage(catchUp, id, isImage)
	if err != nil {
		return control.VolumeSpace{}, err
	}
	trashBytes := takeTrash(&usage)
	images := imagesOf(usage.Files)
	if current {
		ctx, cancel := context.WithTimeout(ctx, primaryWait)
		defer cancel()
		current = readHeaders(ctx, node, id, usage.Files, images) == nil
	}
	s := summarize(usage, images)
	s.TrashBytes, s.Outdated = trashBytes, !current
	return s, nil
}
