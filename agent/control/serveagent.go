package control

import (
	"cmp"
	"encoding/json"
	"net/http"
	"time"

	"trinas/agent/load"
	"trinas/replica"
)

func (s *Server) agentRoutes(mux *http.ServeMux) {
	serve(mux, getStatus, s.basicAgent, func(a BasicAgent, r request, _ none) (Status, error) {
		out := Status{Agent: a.About()}
		if c, err := a.Cluster(); err == nil {
			out.Status = new(c.Status(r.ctx))
		}
		return out, nil
	})
	serve(mux, postInit, s.basicAgent, initCluster)
	serve(mux, postJoin, s.basicAgent, joinCluster)
	serve(mux, postRebuildNode, s.disklessAgent, rebuildNode)
	serve(mux, postToken, s.agent.Cluster, func(c Cluster, r request, _ none) (Invitation, error) {
		token, err := c.NewToken(r.ctx, "")
		return NewInvitation(c.Status(r.ctx), token), err
	})
	serve(mux, getProbe, s.agent.Cluster, func(c Cluster, r request, _ none) (replica.Probe, error) {
		return c.Probe(r.ctx), nil
	})
	serve(mux, getEvents, s.basicAgent, func(a BasicAgent, r request, _ none) (Events, error) {
		since, err := time.Parse(time.RFC3339Nano, r.query.Get("since"))
		if err != nil {
			return Events{}, badRequest("give a time by RFC 3339", "since: %v", err)
		}
		return a.Events(r.ctx, since), nil
	})
	serve(mux, getLoad, s.basicAgent, func(a BasicAgent, r request, _ none) (Load, error) {
		history, err := r.history()
		if err != nil {
			return Load{}, err
		}
		return a.Load(history)
	})
	serve(mux, getTop, s.fullAgent, func(a Agent, r request, _ none) (Top, error) {
		history, err := r.history()
		if err != nil {
			return Top{}, err
		}
		out, err := a.Top(r.ctx, history)
		if r.query.Get("images") != "1" {
			out.Images = nil
		}
		return out, err
	})
	serve(mux, postWeb, s.basicAgent, func(a BasicAgent, _ request, _ none) (WebLogin, error) {
		return a.Web()
	})
	serve(mux, getKeys, s.agent.Cluster, func(c Cluster, r request, _ none) (replica.Keys, error) {
		return c.Keys(r.ctx), nil
	})
	serve(mux, postRenewKeys, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		return none{}, c.RenewKeys(r.ctx)
	})
	serve(mux, postSurvive, s.agent.Cluster, func(c Cluster, r request, in SurvivalRequest) (replica.Survival, error) {
		return c.Survive(r.ctx, in.Without, in.Volumes, in.Do)
	})
}

func (s *Server) nodeRoutes(mux *http.ServeMux) {
	serve(mux, getOKToStop, s.agent.Cluster, func(c Cluster, r request, _ none) (OKToStop, error) {
		blockers, err := c.StopBlockers(r.ctx, r.query.Get("node"))
		return OKToStop{OK: len(blockers) == 0, Blockers: blockers}, err
	})
	serve(mux, deleteNode, s.agent.Cluster, func(c Cluster, r request, _ none) (none, error) {
		return none{}, c.RemoveNode(r.ctx, r.name)
	})
	serve(mux, postReplace, s.agent.Cluster, func(c Cluster, r request, _ none) (Invitation, error) {
		token, err := c.ReplaceToken(r.ctx, r.name)
		return NewInvitation(c.Status(r.ctx), token), err
	})
	serve(mux, postAddress, s.agent.Cluster, func(c Cluster, r request, in addressRequest) (none, error) {
		return none{}, c.SetAddress(r.ctx, r.name, in.Address)
	})
	serve(mux, postAsk, s.agent.Cluster, func(c Cluster, r request, in json.RawMessage) (json.RawMessage, error) {
		return c.Ask(r.ctx, r.name, r.PathValue("topic"), in)
	})
}

// history returns the query parameter "history", at most load.Keep.
func (r request) history() (time.Duration, error) {
	value := r.query.Get("history")
	history, err := time.ParseDuration(cmp.Or(value, "0"))
	if err != nil || history < 0 {
		return 0, badRequest("write a number and s, m or h, such as 10m", "history=%q is not a duration", value)
	}
	return min(history, load.Keep), nil
}

// errNoOptions refuses SetupOptions on behalf of an agent that would ignore them.
var errNoOptions = &Error{status: http.StatusNotImplemented, Text: "this agent takes no data directory or network", Hint: "set them in its configuration"}

func initCluster(a BasicAgent, r request, in initRequest) (Created, error) {
	if agent, ok := a.(SetupAgent); ok {
		return agent.InitWith(r.ctx, in.Cluster, in.Node, in.SetupOptions)
	} else if in.SetupOptions != (SetupOptions{}) {
		return Created{}, errNoOptions
	}
	invitation, err := a.Init(r.ctx, in.Cluster, in.Node)
	return Created{Invitation: invitation}, err
}

func joinCluster(a BasicAgent, r request, in joinRequest) (joinAnswer, error) {
	if agent, ok := a.(SetupAgent); ok {
		setup, err := agent.JoinWith(r.ctx, in.Node, in.Address, in.Token, in.Witness, in.SetupOptions)
		return joinAnswer{setup}, err
	} else if in.SetupOptions != (SetupOptions{}) {
		return joinAnswer{}, errNoOptions
	}
	return joinAnswer{}, a.Join(r.ctx, in.Node, in.Address, in.Token, in.Witness)
}

// NewInvitation puts a token and the address of the node that made it into the command to type.
func NewInvitation(st replica.Status, token string) Invitation {
	inv := Invitation{Token: token, Address: st.Node.Address}
	inv.Command = "trinas join " + inv.Address + " --token " + token
	return inv
}
