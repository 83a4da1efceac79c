package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/test/lab"
)

// verifyPause is the time between the end of a verification and the request for the next one. The
// agents' own schedule cannot be shorter than an hour.
const verifyPause = time.Minute

// verifier judges a volume's verifications. Replicas may differ only where the soak has damaged them.
type verifier struct {
	volume      string
	damage      []damagePeriod
	urgentSince time.Time // a verification that begins after this is awaited
	nextRequest time.Time

	lastBegan       time.Time // of the last finished verification
	count, repaired int
}

// damagePeriod lasts from a node's damage until its repair. to is zero until then.
type damagePeriod struct {
	node     string
	from, to time.Time
}

// expectDamage excuses the findings on a node until the returned function is called.
func (s *soak) expectDamage(node string) (repaired func()) {
	for _, v := range s.verifiers {
		v.damage = append(v.damage, damagePeriod{node: node, from: time.Now()})
	}
	return func() {
		for _, v := range s.verifiers {
			v.damage[len(v.damage)-1].to = time.Now()
		}
	}
}

func (v *verifier) explains(f replica.VerifyFinding) bool {
	return slices.ContainsFunc(v.damage, func(d damagePeriod) bool {
		return slices.Equal(f.Nodes, []string{d.node}) && !f.Time.Before(d.from) && (d.to.IsZero() || f.Time.Before(d.to))
	})
}

// judge counts a finished verification. It fails for a finding that is unrepaired or unexplained.
func (v *verifier) judge(st *replica.VerifyStatus) error {
	v.lastBegan, v.count = *st.Began, v.count+1
	for _, f := range st.Findings {
		if !v.explains(f) {
			return fmt.Errorf("a verification has found a difference that no fault explains: %+v", f)
		}
		if !f.Repaired {
			return fmt.Errorf("a verification has not repaired %+v", f)
		}
		v.repaired++
	}
	if st.More > 0 {
		return fmt.Errorf("a verification has %d more findings than it lists", st.More)
	}
	return nil
}

// tend judges a verification that has ended, and requests the next one when it is due.
// During a fault the node may not reach the primary, which only postpones both.
func (v *verifier) tend(ctx context.Context, n *lab.Node) error {
	const requestLimit = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	status, err := n.Volume(ctx, v.volume)
	st := status.Verify
	if err != nil || st == nil || st.State == replica.VerifyRunning || st.State == replica.VerifyPaused {
		return nil
	}
	if st.State == replica.VerifyDone && st.Began.After(v.lastBegan) {
		if err := v.judge(st); err != nil {
			return fmt.Errorf("volume %s: %w", v.volume, err)
		}
		if v.nextRequest = time.Now(); v.lastBegan.After(v.urgentSince) {
			v.nextRequest = v.nextRequest.Add(verifyPause)
		}
	}
	if time.Now().After(v.nextRequest) {
		_, _ = n.CLI(ctx, "verify", v.volume, "--repair", "--wait=false") // it is repeated unless one begins
		v.nextRequest = time.Now().Add(2 * requestLimit)
	}
	return nil
}

// awaitVerification waits for the end of a verification of each volume that begins after the call.
func (s *soak) awaitVerification(ctx context.Context) error {
	for _, v := range s.verifiers {
		v.urgentSince, v.nextRequest = time.Now(), time.Now()
	}
	return s.await(ctx, "a verification", 2*s.bulkLimit(), func(context.Context) error {
		for _, v := range s.verifiers {
			if !v.lastBegan.After(v.urgentSince) {
				return fmt.Errorf("the last complete one of %s began at %s", v.volume, v.lastBegan.Format(time.TimeOnly))
			}
		}
		return nil
	})
}

// checkNothingKept fails if a repair has replaced bytes that pass their checksum. The soak's damage never
// does, so a replica has gone wrong, even if the verification's finding fell into a period of damage.
func (s *soak) checkNothingKept(ctx context.Context, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	client := control.NewClient(s.lab.Nodes[spared].Socket())
	defer client.Close()
	entries, err := client.ListFiles(ctx, volume, control.ListRequest{All: true})
	if slices.ContainsFunc(entries, func(e image.Entry) bool { return e.Path == replica.ReplacedDir }) {
		return fmt.Errorf("a repair has replaced bytes that have a valid checksum: see %s in volume %s and in the agents' logs", replica.ReplacedDir, volume)
	}
	return err
}
