// Package downgrade decides whether a node may go back to an earlier release, and what its admin loses with that.
//
// It must never change the configuration, and never call a node ready whose stored formats are unknown. Floor 4.
package downgrade

import (
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/timing"
	"trinas/agent/pve"
	"trinas/replica"
)

const (
	// agentWait bounds the wait for the agent's steps. They continue after it.
	agentWait = 5 * time.Minute
	askEvery  = 200 * time.Millisecond
)

// Agent is the agent of the node.
type Agent interface {
	PrepareDowngrade(ctx context.Context, release string) (replica.Downgrade, error)
}

// Request asks for a downgrade.
type Request struct {
	Release        string // one of replica.OlderReleases
	ConfigFile     string
	ConfigOptional bool // the file may be missing
	Agent          Agent
	Waiting        func(waitsFor string) // is told each new reason for which the agent is not ready yet
}

// Answer is the result of a Request.
type Answer struct {
	Release   string   `json:"release"`
	Ready     bool     `json:"ready"`
	Obstacles []string `json:"obstacles"`
	Warnings  []string `json:"warnings"`
}

// Prepare asks the agent even if the configuration is an obstacle, so that the admin learns of
// all obstacles before editing anything.
func (r Request) Prepare(ctx context.Context) Answer {
	release, configPath, optional := r.Release, r.ConfigFile, r.ConfigOptional
	refused, err := config.CheckForRelease(configPath, optional, release)
	if err != nil {
		refused = []string{err.Error()}
	}
	if cfg, err := config.Load(configPath, optional); err == nil { // refused has the error
		refused = append(refused, storageObstacles(pve.Dir(cfg.PVE.Dir), release)...)
	}
	stored, err := r.awaitAgent(ctx)
	if err != nil {
		stored.Obstacles = []string{fmt.Sprintf("the stored formats are unknown: %v", err)}
	}
	obstacles := append(append([]string{}, stored.Obstacles...), refused...)
	warnings := append(releaseWarnings(release), stored.Warnings...)
	return Answer{Release: release, Ready: len(obstacles) == 0, Obstacles: obstacles, Warnings: warnings}
}

// releaseWarnings returns what an admin loses with a release, whatever the node has stored.
func releaseWarnings(release string) []string {
	warnings, newestFirst := []string{}, replica.OlderReleases()
	for _, w := range []struct{ oldest, newest, text string }{
		{"0.3.0", "0.6.0", "cannot correctly restore a guest that was saved with block names (trinas-mode block), " +
			"and neither lists nor expires points of more than 64 disks. Delete such points first (trinas points delete)"},
		{"0.3.0", "0.5.0", "neither lists nor expires manual points and the points of guests in several volumes. " +
			"Delete them first (trinas points delete), or they keep their space until the volume is short of it"},
		{"0.3.0", "0.5.0", "cannot restore a mirror's copy that is in several volumes, and ignores the tag that excludes a disk"},
		{"0.3.0", "0.4.0", "cannot copy a bad block to a mirror. That also applies to this node's volumes while it is prepared"},
		{"0.4.0", "0.4.0", "can show muted problems again, and shows the previous restore test for a guest that could not be tested"},
		{"0.3.0", "0.3.0", "takes no points and makes no copies under the retention rule yearly. Remove that rule first"},
		{"0.3.0", "0.3.0", "lets a new guest push out the points and copies of an earlier one with its number"},
		{"0.1.0", "0.2.0", "needs this node's guests to be migrated away before you install it"},
		{"0.1.0", "0.1.0", "needs all nodes to stop using NBD: run pvesm set STORAGE --trinas-disks file, " +
			"and then stop or live-migrate every VM. Create no snapshot from now on"},
		{"0.1.0", "0.1.0", "accepts revoked keys, and cannot newly join a cluster whose keys were renewed. trinas node remove renews them"},
	} {
		if i := slices.Index(newestFirst, release); slices.Index(newestFirst, w.newest) <= i && i <= slices.Index(newestFirst, w.oldest) {
			warnings = append(warnings, "release "+release+" "+w.text)
		}
	}
	return warnings
}

// awaitAgent repeats the request until the agent is ready or has found an obstacle.
func (r Request) awaitAgent(ctx context.Context) (d replica.Downgrade, err error) {
	began, told := time.Now(), ""
	err = timing.Poll(ctx, askEvery, func() (done bool, err error) {
		if d, err = r.Agent.PrepareDowngrade(ctx, r.Release); err != nil || len(d.Obstacles) > 0 || d.WaitsFor == "" {
			return true, err
		}
		if d.WaitsFor != told {
			told = d.WaitsFor
			r.Waiting(told)
		}
		if time.Since(began) >= agentWait {
			d.Obstacles = []string{fmt.Sprintf("the agent still waits for %s: see trinas health, and try again", told)}
		}
		return len(d.Obstacles) > 0, nil
	})
	return d, err
}
