package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica"
)

// This file is the admin of a cell of TestDamageMatrix. The admin starts and stops nodes, runs only
// the commands that trinas names, and finally checks that the volume is repaired.

// repairWait is how long a volume may take to become healthy. It allows for one automatic retry of
// a failed replica.
const repairWait = 90 * time.Second

func (r *damageRun) stop(id uint64, how agentState) {
	n := r.c.Node(id)
	if n == nil || how == agentRunning {
		return
	}
	r.tell("node %d is %s", id, how)
	if how == agentCrashed {
		r.c.Crash(id)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stepWait)
	defer cancel()
	_ = n.HandOver(ctx) // an error means that no other node can take over
	r.c.setNode(id, nil)
	n.Close()
}

// start starts a node unless it is running. Only the victim may refuse.
func (r *damageRun) start(id uint64) {
	if r.c.Node(id) != nil {
		return
	}
	err := r.c.open(id)
	r.tell("node %d starts", id)
	r.tellError(err)
	if id == r.victim {
		r.refusal = err
	} else if err != nil {
		r.t.Fatalf("node %d was not damaged, and does not start: %v", id, err)
	}
}

// tryLead makes a node the primary, unless it is out of service or a witness.
func (r *damageRun) tryLead(id uint64) (err error) {
	n := r.c.Node(id)
	if n == nil || n.IsWitness() {
		return fmt.Errorf("node %d is down or a witness", id)
	}
	ctx, cancel := context.WithTimeout(context.Background(), stepWait)
	defer cancel()
	for {
		if err = n.Transfer(ctx, "v", n.Name()); err == nil || sleep(ctx, 250*time.Millisecond) != nil {
			break
		}
	}
	r.tell("make node %d the primary", id)
	r.tellError(err)
	return err
}

func (r *damageRun) mustLead(id uint64) {
	if err := r.tryLead(id); err != nil {
		r.t.Fatalf("node %d cannot become the primary: %v", id, err)
	}
}

// volumeStatus returns the volume's status as a healthy node shows it.
func (r *damageRun) volumeStatus() replica.VolumeStatus {
	for _, v := range r.c.status(r.healthy[0]).Volumes {
		return v
	}
	return replica.VolumeStatus{}
}

// awaitRepair starts all nodes, and follows the victim's advice until all replicas are UpToDate.
func (r *damageRun) awaitRepair() {
	r.lagging = 0
	for _, id := range r.healthy {
		r.start(id)
	}
	for began := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		if n := r.c.Node(r.victim); n != nil && n.Err() != nil { // the agent exits, and systemd starts it
			r.tell("node %d exits: %v", r.victim, n.Err())
			r.restartVictim(agentStopped)
		}
		if r.refusal != nil && !r.follow(r.refusal.Error()) {
			r.t.Fatalf("NO COMMAND: the node does not start, and names no command that repairs it: %v", r.refusal)
		}
		v := r.volumeStatus()
		if r.isHealthy(v) {
			return
		}
		if time.Since(began) > repairWait {
			r.t.Fatalf("NO REPAIR: the volume neither repairs itself nor names a command that does: %+v", v.Replicas)
		}
		if state, reason := r.c.replicaState(r.vol, r.victim); state == "Failed" {
			r.follow(reason)
		}
	}
}

func (r *damageRun) isHealthy(v replica.VolumeStatus) bool {
	victim := r.c.Node(r.victim)
	healthy := v.Primary != "" && len(v.Replicas) == 3 && len(v.Leaving) == 0 &&
		slices.ContainsFunc(v.Replicas, func(s replica.ReplicaStatus) bool { return s.Node == victim.Name() })
	for _, s := range v.Replicas {
		if s.State == "Failed" && s.Node != victim.Name() {
			r.t.Fatalf("SPREAD: the replica on %s was not damaged, and has failed: %s", s.Node, s.Reason)
		}
		healthy = healthy && s.State == replica.UpToDate && s.LagEntries == 0
	}
	// The primary may not have noticed yet that the victim was restarted.
	state, _ := r.c.replicaState(r.vol, r.victim)
	return healthy && state == string(replica.UpToDate)
}

// follow runs the command that a message of the victim names. It returns false if there is none.
func (r *damageRun) follow(message string) bool {
	name := fmt.Sprintf("node%d", r.victim)
	switch {
	case strings.Contains(message, "trinas volume rebuild v") && r.c.Node(r.victim) != nil:
		r.tell("rebuild the replica, because of: %s", message)
		r.tellError(r.c.tryRebuild(r.victim, "v", false))
	case strings.Contains(message, "trinas node replace"):
		r.tell("replace the node, because of: %s", message)
		r.replaceVictim(name)
	default:
		return false
	}
	r.commands++
	return true
}

func (r *damageRun) replaceVictim(name string) {
	r.stop(r.victim, agentStopped)
	var token string
	r.c.wait("trinas node replace", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), stepWait)
		defer cancel()
		var err error
		token, err = r.c.Node(r.healthy[0]).ReplaceToken(ctx, name)
		return err == nil
	})
	r.victim = r.c.join(r.healthy[0], fmt.Sprintf("node%d", len(r.c.nodes)+1), token, r.cell.role == onWitness)
	r.refusal = nil
	r.watchFiles(r.victim)
}

// verifyAndRepair runs trinas verify with repair to its end, and follows the advice in its findings.
func (r *damageRun) verifyAndRepair() (result replica.VerifyStatus) {
	r.awaitRepair()
	r.tell("verify")
	asked := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), repairWait)
	defer cancel()
	r.c.must(r.c.Node(r.healthy[0]).Verify(ctx, "v", replica.VerifyRequest{Repair: true}))
	for result.Ended == nil || result.Began.Before(asked) {
		if sleep(ctx, 250*time.Millisecond) != nil {
			r.t.Fatalf("NO REPAIR: the verification does not end: %+v", result)
		}
		r.awaitRepair()
		if v := r.volumeStatus(); v.Verify != nil {
			result = *v.Verify
		}
	}
	for _, f := range result.Findings {
		r.tell("  found on %v: %s at %d: %s %s; repaired: %t", f.Nodes, f.Path, f.Offset, f.What, f.Detail, f.Repaired)
	}
	if slices.ContainsFunc(result.Findings, func(f replica.VerifyFinding) bool { return !f.Repaired && r.follow(f.Detail) }) {
		r.awaitRepair()
	}
	return result
}

// checkRepaired requires that one verification, and the commands that were named, leave no damage.
func (r *damageRun) checkRepaired() {
	found := r.verifyAndRepair().Findings
	r.checkEachReplica()
	if len(found) > 0 {
		found = r.verifyAndRepair().Findings
	}
	if len(found) > 0 {
		r.t.Fatalf("NO REPAIR: a second verification still finds damage: %+v", found)
	}
	commands := r.commands
	for _, id := range r.members() {
		r.stop(id, agentCrashed)
	}
	r.start(r.victim)
	r.awaitRepair()
	if r.commands != commands {
		r.t.Fatal("DORMANT: the verification has found nothing, but the node did not survive a power loss")
	}
	r.checkEachReplica()
	if r.strayAt != 0 {
		r.overwriteStrayBytes()
	}
	r.c.equalDigests(r.vol)
}

// checkEachReplica reads everything from each replica, as the primary.
func (r *damageRun) checkEachReplica() {
	for _, id := range r.dataNodes() {
		r.mustLead(id)
		if err := r.readAll(id); err != nil {
			r.t.Fatalf("NO REPAIR: %v", err)
		}
	}
}
