package power

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/disarm"
	"trinas/agent/pve"
)

// This file powers a host off as part of the whole site.

const (
	// ShutdownMargin is the time that a host has by default beyond node.shutdown_wait.
	ShutdownMargin = 5 * time.Minute
	// forcedOffTime is how long systemd may take to kill all processes at the deadline.
	forcedOffTime = 2 * time.Minute
	// hostCommandTimeout bounds pvesh and systemctl.
	hostCommandTimeout = 30 * time.Second
	// DeadlineFile shortens the 30 minutes after which systemd forces the power off (systemd.unit(5)).
	DeadlineFile = "/run/systemd/system/poweroff.target.d/trinas.conf"
)

// PoweringOff is the result of trinas shutdown.
type PoweringOff struct {
	HA       disarm.Outcome `json:"ha"`
	Hosts    []string       `json:"hosts"`             // those that have begun to shut down
	Deadline time.Time      `json:"deadline,omitzero"` // of this host
}

// SiteShutdown is one run of trinas shutdown.
type SiteShutdown struct {
	Host         disarm.Host
	All          bool // it also powers the other hosts off
	DeadlineFile string
	Announcement Announcement
}

// Run takes each step, whatever has failed before it.
func (s SiteShutdown) Run(ctx context.Context, timeout time.Duration) (PoweringOff, error) {
	result, deadline := PoweringOff{Hosts: []string{}}, time.Now().Add(timeout)
	others, failures := s.otherHosts()
	succeeded := func(err error, consequence string) bool {
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%w; %s", err, consequence))
		}
		return err == nil
	}
	succeeded(s.Announcement.Publish(), "other hosts may not stay for this one")
	suspending, cancel := context.WithTimeout(ctx, min(disarm.SuspendTimeout, timeout/2))
	defer cancel()
	var err error
	result.HA, err = s.Host.Suspend(suspending, others, deadline.Add(forcedOffTime))
	succeeded(err, "HA may hold the shutdown up until the timeout, or reset this host")

	answers := make([]<-chan error, len(others))
	for i, host := range others {
		answers[i] = s.start(ctx, "pvesh", "create", "/nodes/"+host+"/status", "--command", "shutdown")
	}
	for i, host := range others {
		if succeeded(<-answers[i], "run trinas shutdown on "+host) {
			result.Hosts = append(result.Hosts, host)
		}
	}
	if succeeded(s.setDeadline(ctx, deadline), "the timeout does not apply") {
		result.Deadline = deadline
	}
	if succeeded(<-s.start(ctx, "systemctl", "poweroff", "--ignore-inhibitors"), "power this host off by hand") {
		result.Hosts = append(result.Hosts, s.Host.Name)
	} else {
		result.Deadline = time.Time{}
		succeeded(s.Announcement.Withdraw(), "other hosts may wait for this one when they shut down")
	}
	return result, failures
}

// withTimeout leaves do behind if it hangs in the cluster file system, where no signal ends it.
func withTimeout(what string, do func() error) <-chan error {
	done := make(chan error, 2)
	timer := time.AfterFunc(hostCommandTimeout, func() { done <- fmt.Errorf("%s has not answered within %s", what, hostCommandTimeout) })
	go func() {
		done <- do()
		timer.Stop()
	}()
	return done
}

func (s SiteShutdown) start(ctx context.Context, command string, args ...string) <-chan error {
	return withTimeout(command, func() error { return s.Host.Run(ctx, command, args...) })
}

// otherHosts returns those that --all can reach, and an error for the rest.
func (s SiteShutdown) otherHosts() (online []string, err error) {
	if !s.All {
		return nil, nil
	}
	var q pve.Quorum
	err = <-withTimeout(s.Host.Dir.String(), func() (err error) {
		if q, err = s.Host.Dir.Quorum(); err == nil && !s.Host.Dir.Present() {
			err = errors.New("this is no Proxmox host")
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the other hosts are unknown: %w; run trinas shutdown on each", err)
	}
	for host := range q.Addresses {
		if !slices.Contains(q.Online, host) {
			err = errors.Join(err, fmt.Errorf("%s is offline in Proxmox; if it still runs, run trinas shutdown there", host))
		}
	}
	return slices.DeleteFunc(q.Online, func(host string) bool { return strings.EqualFold(host, s.Host.Name) }), err
}

func (s SiteShutdown) setDeadline(ctx context.Context, deadline time.Time) error {
	content := fmt.Sprintf("[Unit]\nJobTimeoutSec=%.0f\nJobTimeoutAction=poweroff-force\n", max(time.Until(deadline).Seconds(), 1))
	if err := errors.Join(os.MkdirAll(filepath.Dir(s.DeadlineFile), 0o755), os.WriteFile(s.DeadlineFile, []byte(content), 0o644)); err != nil {
		return err
	}
	return <-s.start(ctx, "systemctl", "daemon-reload")
}
