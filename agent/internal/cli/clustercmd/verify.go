package clustercmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/text"
)

func (c *Commands) VerifyCommand() *cobra.Command {
	var repair, status, stop, wait bool
	cmd := &cobra.Command{
		Use:   "verify VOLUME",
		Short: "Compare a volume's replicas, and repair them",
		Long: `Compares the data of all replicas of VOLUME while the volume is in use, and waits for the result.
Other systems call this a scrub. Each replica reads its blocks from disk, bypassing the page cache,
and checks them against their checksums. The replicas then compare digests. That finds data that a
disk has lost, and changes that another program has made in the data directory. Blocks that are not
allocated are skipped. Data that guests write to meanwhile is compared by its checksums. New files,
and what guests write after a new snapshot, are left to the next verification. Data that the
merge of a deleted snapshot moves meanwhile may have to wait for the next one too.

If a replica is unavailable for 10 seconds, the verification continues without it. It returns to
what that replica has missed if the replica is back in time. Otherwise the result names the node,
and says how much data was not compared. An unrepaired finding stays listed until a verification
has compared its range again, with the replicas that it names.

First, each node reads back the files that it needs at its next start: the volume's checkpoint and
table, the log, the cluster state, and its identity and keys. With --repair, a node replaces its
damaged files with what it has in memory. An unreachable witness is skipped.

Each block is decided on its own. A copy that fails its checksum has no vote, and one that passes
is enough. Among copies that pass, data wins against zeros, and otherwise the majority wins. A
repair keeps the bytes that it replaces in the volume's directory .trinas-replaced, unless they are
zeros or fail their checksum. Without --repair, differences are only reported, and a primary with a
damaged copy hands over. Data of which no copy is known to be right is left as it is.

An unreadable sector counts as a damaged block. Blocks that are bad on every replica are listed at
the end, with their guest, image, snapshots and offset, until they are overwritten.

If a verification is running already, the command follows that one. With --repair, it replaces one
that does not repair. The verification continues if this command is interrupted or the primary
changes; --stop ends it. Volumes are also verified on a schedule: see verify.interval in
trinas.toml(5). The exit status is 2 if damage remains, if a replica was left out, or if the
verification that the command waited for was stopped.`,
		Example: `  trinas verify vms
  trinas verify vms --repair
  trinas verify --status`,
		Annotations: map[string]string{base.OneVolumeAtATime: "yes"},
		Args: func(cmd *cobra.Command, args []string) error {
			if status && len(args) == 0 {
				return nil
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			if status {
				v, err := base.VolumeOf(cmd.Context(), c.Client(), args[0])
				if err != nil {
					return err
				}
				return c.verified(v)
			}
			return c.verify(cmd.Context(), args[0], replica.VerifyRequest{Repair: repair, Stop: stop}, wait && !stop)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&repair, "repair", false, "overwrite damaged data with the right copy, and rewrite damaged files")
	f.BoolVar(&status, "status", false, "only show the last or the running verification; without VOLUME, of all")
	f.BoolVar(&stop, "stop", false, "stop the running verification")
	f.BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	cmd.MarkFlagsMutuallyExclusive("repair", "status", "stop")
	return cmd
}

// maxIdleLooks is how often in a row a primary may report no verification in progress before a request
// counts as lost. A primary up to release 0.5.0 keeps the request only in memory until the verification
// starts. The limit exceeds the 20 s for which such a primary tries to pass it on.
const maxIdleLooks = int(30 * time.Second / base.PollInterval)

// verify asks for a verification and waits for its end.
func (c *Commands) verify(ctx context.Context, name string, req replica.VerifyRequest, wait bool) error {
	client := c.Client()
	before, err := base.VolumeOf(ctx, client, name)
	if err != nil {
		return err
	}
	line := base.NewProgress(c.ErrOut, c.JSON)
	defer line.End()
	notice := &waitNotice{line: line}
	if err := requestVerify(ctx, client, name, req, notice); err != nil {
		return err
	}
	if s := before.Verify; !req.Stop && s != nil && !isIdle(s) && s.Began != nil {
		what := "Following it"
		if req.Repair && !s.Repair {
			what = "It does not repair, so a new one replaces it"
		}
		line.Note(fmt.Sprintf("A verification of %s has been running since %s. %s.", name, base.TimeText(*s.Began), what))
	}
	switch {
	case req.Stop:
		return c.Print(term.Say(map[string]bool{"stopped": true}, "The verification of %s is stopping.\n", name))
	case !wait:
		if absent := base.AbsentReplicas(before); absent != "" {
			line.Note(fmt.Sprintf("The verification of %s may have to continue without %s.", name, absent))
		}
		return c.Print(term.Say(map[string]bool{"started": true}, "The verification has started; see trinas verify %s --status.\n", name))
	}
	for idleLooks := 0; ; {
		v, err := base.VolumeOf(ctx, client, name)
		if err != nil {
			return fmt.Errorf("%w; it continues in the background: see trinas verify %s --status", err, name)
		}
		if s := v.Verify; endedSince(s, before.Verify) {
			line.End()
			if err := c.verified(v); err != nil || s.State == replica.VerifyDone {
				return err
			}
			return base.ExitStatus(2)
		} else if !notice.update(v) && s != nil {
			line.Say(base.VerifyProgress(s))
		}
		if isIdle(v.Verify) {
			idleLooks++
		} else {
			idleLooks = 0
		}
		if idleLooks >= maxIdleLooks {
			return fmt.Errorf("the verification of %s has not started, probably because its primary has restarted: run the command again", name)
		}
		if timing.Sleep(ctx, base.PollInterval) != nil {
			return fmt.Errorf("%w; it continues in the background: see trinas verify %s --status", ctx.Err(), name)
		}
	}
}

// isIdle reports whether a primary says that no verification is in progress.
func isIdle(s *replica.VerifyStatus) bool {
	return s != nil && s.State != replica.VerifyRunning && s.State != replica.VerifyPaused
}

// endedSince reports whether s is the end of a verification that had not ended in the status before. Either
// may be nil.
func endedSince(s, before *replica.VerifyStatus) bool {
	switch {
	case s == nil || s.Began == nil || s.Ended == nil:
		return false
	case before == nil || before.Began == nil || s.Began.After(*before.Began):
		return true
	}
	return s.Began.Equal(*before.Began) && (before.Ended == nil || !s.Ended.Equal(*before.Ended))
}

// verifyResult is the JSON of trinas verify.
type verifyResult struct {
	*replica.VerifyStatus
	BadBlocks *replica.BadBlocks `json:"bad_blocks,omitempty"`
}

// badBlocksText lists the blocks that no replica can supply.
func badBlocksText(v replica.VolumeStatus) string {
	if v.BadBlocks == nil {
		return ""
	}
	return "\n" + base.ProblemLines(v.BadBlockProblems())
}

// verified prints a volume's last verification.
func (c *Commands) verified(v replica.VolumeStatus) error {
	s := v.Verify
	if s == nil {
		return fmt.Errorf("volume %s has no primary to ask: see trinas status", v.Name)
	}
	if err := c.Print(term.Result{Value: verifyResult{s, v.BadBlocks}, Text: term.Show(v, func(v replica.VolumeStatus) string {
		return VerifyText(v.Name, v.Verify) + badBlocksText(v)
	}).Text}); err != nil {
		return err
	}
	if s.Damaged() > 0 || v.BadBlocks != nil || s.Ended != nil && len(s.Unverified) > 0 {
		return base.ExitStatus(2)
	}
	return nil
}

// VerifyText is what trinas verify shows at its end.
func VerifyText(name string, s *replica.VerifyStatus) string {
	var b strings.Builder
	switch s.State {
	case replica.VerifyNever:
		fmt.Fprintf(&b, "%s was never verified.\n", name)
	case replica.VerifyRunning, replica.VerifyPaused:
		fmt.Fprintf(&b, "%s is being verified: %s\n", name, base.VerifyProgress(s))
	default:
		fmt.Fprintf(&b, "%s: verification %s, %s of %s, from %s to %s\n", name, s.State, text.Bytes(s.DoneBytes), text.Bytes(s.TotalBytes),
			base.TimeText(*s.Began), base.TimeText(*s.Ended))
	}
	for _, f := range s.Findings {
		fmt.Fprintf(&b, "  %s\n", findingText(f))
	}
	switch {
	case s.More > 0:
		fmt.Fprintf(&b, "  and %d more: see the journal of the primary\n", s.More)
	case s.Ended != nil && len(s.Findings)+len(s.Unverified) == 0 && s.State == replica.VerifyDone:
		fmt.Fprintln(&b, "All replicas are the same.")
	}
	if s.UncomparedBytes > 0 {
		fmt.Fprintf(&b, "Not compared among all replicas: %s of %s.\n", text.Bytes(s.UncomparedBytes), text.Bytes(s.TotalBytes))
	}
	b.WriteString(nextSteps(name, s))
	if s.Next != nil {
		fmt.Fprintf(&b, "The next one is due %s.\n", base.TimeText(*s.Next))
	}
	return b.String()
}

// nextSteps says what to do about the findings that are left.
func nextSteps(name string, s *replica.VerifyStatus) string {
	var repair, lost bool
	for _, f := range s.Findings {
		repair = repair || !f.Repaired && f.What != replica.FoundNoMajority && f.What != replica.FoundFile
		lost = lost || f.What == replica.FoundNoMajority && !f.BadBlocks
	}
	text := ""
	if repair && s.Ended != nil {
		text += fmt.Sprintf("To copy the majority's data to the others: trinas verify %s --repair\n", name)
	}
	if base.DamagedFiles(s) > 0 && s.Ended != nil {
		text += fmt.Sprintf("Do not restart a node with a damaged file. To rewrite the files: trinas verify %s --repair\n", name)
	}
	if len(s.Unverified) > 0 && s.Ended != nil {
		text += fmt.Sprintf("Not verified, or only in part: the replica on %s. Once trinas status shows it UpToDate: trinas verify %s --repair\n",
			strings.Join(s.Unverified, ", "), name)
	} else if lost {
		text += "Where no majority agrees, the correct copy is unknown: restore the file from a backup.\n"
	}
	return text
}

func findingText(f replica.VerifyFinding) string {
	where := fmt.Sprintf("%s, 1 MiB at byte %d", f.Path, f.Offset)
	switch f.What {
	case replica.FoundTable:
		where = "the volume's table"
	case replica.FoundFile:
		where = fmt.Sprint(f.Path)
	}
	end := "not repaired"
	if f.Repaired {
		end = "repaired"
	}
	if f.BadBlocks {
		return where + ": has blocks that are bad on every replica"
	}
	text := fmt.Sprintf("%s: %s on %s, %s", where, f.What, strings.Join(f.Nodes, ", "), end)
	if f.Detail != "" {
		text += " (" + f.Detail + ")"
	}
	if f.Earlier {
		text += fmt.Sprintf("; found %s, and not compared again yet", base.TimeText(f.Time))
	}
	return text
}
