package control

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"time"

	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

func (s *Server) volumeRoutes(mux *http.ServeMux) {
	serve(mux, getVolumes, s.agent.Cluster, func(c Cluster, r request, _ none) ([]replica.VolumeStatus, error) {
		return append([]replica.VolumeStatus{}, c.Status(r.ctx).Volumes...), nil
	})
	serve(mux, postVolume, s.agent.Cluster, func(c Cluster, r request, in volumeRequest) (replica.VolumeStatus, error) {
		return s.createWithTrash(r.ctx, c, in)
	})
	serve(mux, deleteVolume, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		if r.query.Get("force") != "1" {
			return none{}, c.DeleteVolume(r.ctx, r.name)
		}
		agent, err := s.fullAgent()
		if err != nil {
			return none{}, err
		}
		return none{}, agent.ForceDeleteVolume(r.ctx, r.name)
	})
	serve(mux, postPrimary, s.agent.Cluster, func(c Cluster, r request, in primaryRequest) (none, error) {
		if chooser, ok := c.(primaryChooser); ok {
			return none{}, chooser.ChoosePrimary(r.ctx, r.name, in.Node)
		}
		return none{}, c.Transfer(r.ctx, r.name, in.Node)
	})
	serve(mux, postMove, s.agent.Cluster, func(c Cluster, r request, in moveRequest) (none, error) {
		return none{}, c.MoveVolume(r.ctx, r.name, in.From, in.To)
	})
	serve(mux, postReplicas, s.agent.Cluster, func(c Cluster, r request, in replicasRequest) (none, error) {
		return none{}, c.SetReplicas(r.ctx, r.name, in.Replicas)
	})
	serve(mux, postVerify, s.agent.Cluster, func(c Cluster, r request, in replica.VerifyRequest) (none, error) {
		return none{}, c.Verify(r.ctx, r.name, in)
	})
	serve(mux, postRetry, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		return none{}, c.RetryReplica(r.ctx, r.name)
	})
	serve(mux, postRebuild, s.agent.Cluster, func(c Cluster, r request, in RebuildRequest) (none, error) {
		if in.Node == "" {
			return none{}, c.RebuildReplica(r.ctx, r.name, in.Discard)
		}
		body, err := json.Marshal(RebuildRequest{Volume: r.name, Discard: in.Discard})
		if err == nil {
			_, err = c.Ask(r.ctx, in.Node, RebuildTopic, body)
		}
		return none{}, err
	})
	serve(mux, postClient, s.agent.Cluster, func(c Cluster, r request, in clientRequest) (volume.Rule, error) {
		client, err := volume.ParseClient(in.Client)
		rule := volume.Rule{Client: client, ReadOnly: in.ReadOnly, Squash: in.Squash}
		if err = cmp.Or(err, rule.Check()); err != nil {
			return rule, badRequest("", "%v", err)
		}
		return rule, c.Allow(r.ctx, r.name, rule)
	})
	serve(mux, deleteClient, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		client, err := volume.ParseClient(r.PathValue("client"))
		if err != nil {
			return none{}, badRequest("", "%v", err)
		}
		return none{}, c.Deny(r.ctx, r.name, client)
	})
	serve(mux, postQuota, s.agent.Cluster, func(c Cluster, r request, in quotaRequest) (none, error) {
		return none{}, c.SetQuota(r.ctx, r.name, in.QuotaBytes, in.Force)
	})
	serve(mux, getSpace, s.fullAgent, func(a Agent, r request, _ none) (Space, error) {
		return a.Space(r.ctx, r.query.Get("volume"), r.query.Get("images") == "1")
	})
}

// createWithTrash creates a volume, and turns its trash on. A node that is too old can prevent only
// the latter, which the status then shows.
func (s *Server) createWithTrash(ctx context.Context, c Cluster, req volumeRequest) (replica.VolumeStatus, error) {
	v, err := createVolume(ctx, c, req)
	if err != nil || req.NoTrash {
		return v, err
	}
	if err := c.SetTrash(ctx, req.Name, replica.DefaultTrashTime); err != nil {
		s.log.Warn("a new volume has no trash", "event", "trash-off", "volume", req.Name, "cause", err)
	} else {
		v.TrashSec = int64(replica.DefaultTrashTime / time.Second)
		shown := cluster.VisibleSettings(map[string]string{cluster.TrashSetting: replica.DefaultTrashTime.String()})
		maps.Copy(shown, v.Settings)
		v.Settings = shown
	}
	return v, nil
}

// primaryChooser is an optional extension of Cluster, which keeps a primary where an admin has put it.
type primaryChooser interface {
	ChoosePrimary(ctx context.Context, volume, node string) error
}

var _ primaryChooser = (*replica.Node)(nil)
