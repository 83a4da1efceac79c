package stopped

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/text"
)

// Resumed is the result of Resume.
type Resumed struct {
	Node    string   `json:"node"`
	Cluster string   `json:"cluster"`
	DataDir string   `json:"data_dir"`
	Pools   []string `json:"pools"`
	Running bool     `json:"running"` // the agent runs as that node
}

// Agent is the agent of this host, which need not run.
type Agent interface {
	Status(context.Context) (control.Status, error)
}

// Resume makes the host continue as the node in a directory, which is absolute. If that is "", it searches the mounted
// disks. If the agent runs, Resume returns once that is the node.
func Resume(ctx context.Context, h setup.Host, agent Agent, dir string) (Resumed, error) {
	dir, err := dirToResume(h, dir)
	if err != nil {
		return Resumed{}, err
	}
	m, err := h.CheckResume(dir)
	if err != nil {
		return Resumed{}, err
	}
	isCurrent := dir == filepath.Clean(h.Config.DataDir)
	st, unreachable := agent.Status(ctx)
	if other, err := h.CheckResume(h.Config.DataDir); !isCurrent && (other.Node != "" || err == nil || st.Status != nil) {
		return Resumed{}, fmt.Errorf("this host is a member of a cluster already, with the data directory %s: "+
			"to give that node up for the one in %s, see trinas wipe --help", h.Config.DataDir, dir)
	}
	if err := giveToAgent(h, dir, m, isCurrent); err != nil {
		return Resumed{}, err
	}
	result := Resumed{Node: m.Node, Cluster: m.Cluster, DataDir: dir, Pools: []string{}, Running: unreachable == nil}
	for _, p := range m.Pools {
		result.Pools = append(result.Pools, p.Name)
	}
	if unreachable != nil {
		return result, nil
	}
	return result, awaitResumed(ctx, agent)
}

func dirToResume(h setup.Host, given string) (string, error) {
	if given != "" {
		return given, nil
	}
	if _, err := h.CheckResume(h.Config.DataDir); err == nil {
		return filepath.Clean(h.Config.DataDir), nil
	}
	dirs := h.FindOwnNode()
	if len(dirs) == 0 {
		dirs = h.FindNodeDirs() // CheckResume says what is wrong with it
	}
	switch len(dirs) {
	case 0:
		return "", errors.New("no mounted disk holds a node: mount the data disk, or name the data directory: trinas node resume DIR")
	case 1:
		return dirs[0], nil
	}
	return "", fmt.Errorf("%s each hold a node: name the right one: trinas node resume DIR", text.List(dirs, "and"))
}

// giveToAgent gives a node's files to the agent's user, and makes dir the data directory unless it is that already.
func giveToAgent(h setup.Host, dir string, m replica.Membership, isCurrent bool) error {
	user, isService := grant.OwnerOf(config.Default().StateDir)
	if isService = isService && filepath.Clean(h.ConfigFile) == config.Path; !isService {
		return h.Choose(dir)
	}
	for _, p := range m.Pools {
		if err := user.GivePool(p.Path); err != nil {
			return err
		}
	}
	if isCurrent { // the agent has got it from trinas-data.service
		return nil
	}
	policy, err := agentuser.PolicyFor(user)
	if err == nil {
		err = policy.GiveNode(dir)
	}
	if err != nil {
		return fmt.Errorf("give %s to the user %s: %w", dir, grant.UserName, err)
	}
	return user.Do(func() error { return h.Choose(dir) })
}

// resumeTimeout is how long the agent may take to open the node. A large volume takes minutes.
const resumeTimeout = 10 * time.Minute

const statusEvery = 500 * time.Millisecond

// awaitResumed returns once the agent runs as a member, with its data disk and its pools.
func awaitResumed(ctx context.Context, agent Agent) error {
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	const poolTries = 10 // the agent attaches a pool within a second
	const dataDirTimeout = 30 * time.Second
	for tries, began := 0, time.Now(); ; {
		st, err := agent.Status(ctx)
		switch {
		case err != nil:
		case st.Agent.Removed != "":
			return fmt.Errorf("%s: %s", st.Agent.Removed, st.Agent.Next)
		case st.Status == nil && time.Since(began) > dataDirTimeout && !slices.Contains([]string{control.Waiting, "starting"}, st.Agent.State):
			return fmt.Errorf("the data directory is recorded, but the agent cannot use it yet, and is %s", st.Agent.State)
		case st.Status != nil && st.Agent.State == control.Running:
			if tries++; missingDisks(st) == nil || tries > poolTries {
				return missingDisks(st)
			}
		}
		if timing.Sleep(ctx, statusEvery) != nil {
			return fmt.Errorf("the data directory is recorded, but the agent does not run as that node yet: %w; see trinas health and journalctl -u trinas", ctx.Err())
		}
	}
}

func missingDisks(st control.Status) error {
	if st.Node.Diskless != "" {
		return fmt.Errorf("node %s runs without its data disk: %s", st.Node.Name, st.Node.Diskless)
	}
	var errs []error
	for _, p := range st.Node.PoolList() {
		if p.Unavailable != "" {
			errs = append(errs, fmt.Errorf("node %s runs again, but its pool %s is unavailable: %s; mount its disk at %s, and repeat trinas node resume",
				st.Node.Name, p.Name, p.Unavailable, p.Path))
		}
	}
	return errors.Join(errs...)
}
