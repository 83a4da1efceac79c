package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/localfile"
	"trinas/agent/internal/report"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

const (
	// reportDir is the default target. The working directory may be on a volume that hangs.
	reportDir = "/var/tmp"
	// Together, these keep the command below a minute.
	reportWait      = 25 * time.Second // for the files
	reportWriteWait = 15 * time.Second // for the target
)

// writtenReport is the output of trinas report.
type writtenReport struct {
	File      string       `json:"file"`
	SizeBytes uint64       `json:"size_bytes"`
	Missing   []report.Gap `json:"missing"`
}

func (c *cli) reportCommand() *cobra.Command {
	var configPath string
	var wait time.Duration
	var replace bool
	cmd := &cobra.Command{
		Use:   "report [FILE]",
		Short: "Write an archive that describes the cluster, for a bug report",
		Long: `Writes a tar.gz archive with the versions, configuration, status, health, events, recent journal,
mounts, disks, network links and goroutine stacks of all nodes that answer. Its file index.txt says
what is missing, and why. Only its owner can read the archive, and the command sends it nowhere.

FILE may be a directory, by default ` + reportDir + `, or - for standard output.

The kernel's messages are those of this node only, because an agent cannot read them in its sandbox.
So run the command as root on the node that has the problem.

It changes nothing, and ends within a minute. It works without a majority, and with a disk or a
mount that hangs, unless FILE is there. If this node's agent hangs or does not run, the archive
covers only this node.

The archive has no keys, tokens, passwords, guests' configurations or contents of files in volumes.
It does have addresses, and the names of nodes, volumes, images and guests. The archive's index.txt
lists its files.

The exit status is 0 if the archive was written, even if parts are missing.`,
		Example: `  trinas report
  trinas report /root/n1.tar.gz
  ssh n2 trinas report - >n2.tar.gz`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: base.CompleteLocalFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			if wait <= 0 {
				return errors.New("--timeout must be positive: give a time such as 1m")
			}
			file := reportDir
			if len(args) > 0 {
				file = args[0]
			}
			archive := c.gatherReport(cmd.Context(), configPath, wait)
			if err := cmd.Context().Err(); err != nil {
				return fmt.Errorf("no report was written: %w", err)
			}
			return c.writeReport(cmd.Context(), archive, file, replace)
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	cmd.Flags().DurationVar(&wait, "timeout", reportWait, "how long to wait for agents and programs")
	cmd.Flags().BoolVar(&replace, "replace", false, "replace an existing file")
	return cmd
}

// writeReport stores the archive, and prints where it is and what it lacks.
func (c *cli) writeReport(ctx context.Context, archive *report.Archive, file string, replace bool) error {
	packed, err := archive.Pack()
	if err != nil {
		return err
	}
	var target *localfile.Target
	stored := make(chan error, 1)
	go func() {
		created, err := localfile.Create(ctx, file, archive.Name()+".tar.gz", c.Out.Raw, replace)
		if err == nil {
			target, err = created, fillTarget(created, packed)
		}
		stored <- err
	}()
	var hangs <-chan time.Time
	if file != "-" { // the reader of a pipe may be slow
		hangs = time.After(reportWriteWait)
	}
	select {
	case err = <-stored:
	case <-hangs:
		err = fmt.Errorf("write %s: its file system does not answer: give a file on another disk, or - for standard output", file)
	case <-ctx.Done():
		err = fmt.Errorf("write %s: %w", file, ctx.Err())
	}
	if err != nil {
		return err
	}
	summary := *c
	if target.IsStdout {
		summary.Out = c.ErrOut
	}
	return summary.Print(term.Show(writtenReport{target.Name, uint64(len(packed)), archive.Gaps()}, func(r writtenReport) string {
		return fmt.Sprintf("The report is written to %s (%s).\n%s", r.File, text.Bytes(r.SizeBytes), report.GapsText(r.Missing))
	}))
}

// fillTarget writes the whole content of a target, and closes it.
func fillTarget(target *localfile.Target, content []byte) error {
	defer target.Close()
	if target.IsDevice {
		return fmt.Errorf("write %s: it is a block device: give a file", target.Name)
	}
	if err := target.Begin(uint64(len(content))); err != nil {
		return err
	}
	if err := target.Put(0, content); err != nil {
		return err
	}
	return target.Commit()
}
