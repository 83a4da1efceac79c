package protectcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/takeover"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
	"trinas/replica/text"
)

// restoreIncomplete is the status of a restore with --partial that lacks a disk.
const restoreIncomplete = base.ExitStatus(2)

func (c *Commands) RestoreCommand() *cobra.Command {
	var req control.RestoreRequest
	var at, disk, configPath string
	var yes bool
	var allowed []string
	cmd := &cobra.Command{
		Use:   "restore [MIRROR/]GUEST",
		Short: "Restore a guest from a restore point, from the trash, or from a mirror",
		Long: `Restores the disks, the configuration and the firewall rules of the guest with the number GUEST. It
copies no data, so it is quick at any size, and it covers the guest's disks in all volumes. Without
--at it uses the guest's newest restore point. It uses the trash instead if the guest has since been
destroyed or overwritten, or has lost an attached disk.

A restore that would lack a disk is refused before it changes anything. --partial restores the rest,
and exits with status 2.

--at is a time such as "2026-12-24 09:00" or "yesterday 14:00", or an age such as 2h, and selects
the newest point that is not later. It is local, unless a zone such as UTC or +0100 follows. It can
also be an ID from "trinas points" or "trinas trash list".

A guest must be stopped to be restored in place. Its present state is kept as an undo point for
three days. Disks that it got later become unused disks. If another guest has got its number since,
that one is replaced only with --replace.

A disk that is excluded by its tag keeps its present data. So does a disk that belongs to another
number or that another guest has, unless you add --shared-disks.

--disk restores only one disk of a number that is no guest, such as a persistent volume of
Kubernetes. Detach that disk first. The number's other disks can stay in use.

--as restores a copy under another number while the original runs. The copy has its network links
down, new MAC addresses and a new SMBIOS UUID, and does not start at boot.

MIRROR/GUEST with --as tests a guest of another site, while its mirror continues.

Entries that give access to the host, such as hookscript, args, devices and bind mounts, need
--allow unless the guest has them now. The command prints the flags to add.`,
		Example: `  trinas restore 100
  trinas restore 100 --at "2026-12-24 09:00"
  trinas restore 100 --at 2h --as 9100
  trinas restore 9999 --disk vms:vm-9999-pvc-0a1b2c3d --at 2h
  trinas restore office/100 --as 9100`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.Mirror, req.Guest = base.SplitGuest(args[0])
			if req.At, req.From, err = base.ParseAt(at, time.Now()); err != nil {
				return err
			}
			cfg, err := config.Load(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			client, dryRun, dir := c.Client(), req.DryRun, pve.Dir(cfg.PVE.Dir)
			if disk != "" {
				if err := selectDisk(cmd.Context(), client, &req, disk); err != nil {
					return err
				}
			}
			plan, err := takeover.PlanRestore(cmd.Context(), client, dir, &req)
			if err != nil {
				return err
			}
			switch err := takeover.CheckConfig(dir, req, plan, allowed); {
			case dryRun:
				if err != nil {
					plan.Notes = append(plan.Notes, "The restore would be refused: "+err.Error())
				}
				return c.Print(term.Show(plan, func(r control.Restored) string { return restoredText(r, "would be") }))
			case err != nil:
				return err
			}
			if question := consequenceOf(plan); question != "" {
				for _, note := range plan.Notes {
					if !yes {
						fmt.Fprintln(cmd.ErrOrStderr(), note)
					}
				}
				if err := c.Confirm(cmd, yes, question); err != nil {
					return err
				}
			}
			req.Volume, req.From, req.Trash, req.DryRun = plan.Volume, plan.From, false, false
			done, err := takeover.RestoreGuest(cmd.Context(), client, dir, req, plan, allowed)
			if err != nil {
				return err
			}
			err = c.Print(term.Show(done, func(r control.Restored) string { return restoredText(r, "is") }))
			if err == nil && len(done.Missing) > 0 {
				return restoreIncomplete
			}
			return err
		},
	}
	cmd.Flags().StringVar(&at, "at", "", "the `time`, age or ID to restore")
	cmd.Flags().StringVar(&req.As, "as", "", "restore a copy with this `number`, beside the original")
	cmd.Flags().StringVar(&disk, "disk", "", "restore only the disk with this volume `ID` or path")
	cmd.Flags().BoolVar(&req.Trash, "trash", false, "restore from the trash even if there is a newer point")
	cmd.Flags().StringVar(&req.Volume, "volume", "", "restore only from a point or trash with a disk in the volume with this `name`")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "only show what would be restored")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	copyFlags(cmd, &req, &allowed)
	cmd.MarkFlagsMutuallyExclusive("at", "trash")
	return cmd
}

// selectDisk limits a request to the disk with a volume ID, a volume name or a path.
func selectDisk(ctx context.Context, client *control.Client, req *control.RestoreRequest, disk string) (err error) {
	var layout pve.Layout
	name := disk
	if base.VolumeID.MatchString(disk) {
		layout.Storage, name, _ = strings.Cut(disk, ":")
		if layout, err = base.LayoutOf(ctx, client, layout.Storage); err != nil {
			return err
		}
		if req.Volume = cmp.Or(req.Volume, layout.Volume); req.Volume != layout.Volume {
			return fmt.Errorf("%s is in volume %s, not in %s: leave out --volume", disk, layout.Volume, req.Volume)
		}
	}
	req.Disk = text.Name(base.TypedPath(layout, strings.TrimLeft(string(text.ParseName(name)), "/")))
	if protect.GuestOf(string(req.Disk)) != req.Guest {
		return fmt.Errorf("%q is no disk of number %s: give the number in the disk's name, and its volume ID from pvesm list", disk, req.Guest)
	}
	return nil
}

// consequenceOf returns what needs confirmation, or "" if the restore replaces nothing.
func consequenceOf(plan control.Restored) string {
	replaces := slices.ContainsFunc(plan.Disks, func(d control.RestoredDisk) bool { return d.Action != "create" })
	if !replaces && (plan.Config == nil || plan.Config.Node == "") {
		return ""
	}
	if plan.Disk != "" {
		return fmt.Sprintf("disk %s exists, and would go back to its state of %s", plan.Disk, base.TimeText(plan.Time))
	}
	if plan.ReplacesOther {
		return fmt.Sprintf("guest %s would be replaced with another guest, in its state of %s", plan.Guest, base.TimeText(plan.Time))
	}
	return fmt.Sprintf("guest %s exists, and would go back to its state of %s", plan.Guest, base.TimeText(plan.Time))
}

func restoredText(r control.Restored, verb string) string {
	var b strings.Builder
	if len(r.Missing) > 0 {
		verb += " partly"
	}
	subject, selection := "Guest "+r.Guest, r.Guest
	if r.Disk != "" {
		subject, selection = "The disk", r.Guest+" --disk "+string(r.Disk)
	}
	fmt.Fprintf(&b, "%s %s restored to its state of %s (%s).\n", subject, verb, base.TimeText(r.Time), r.From)
	spread := slices.ContainsFunc(r.Disks, func(d control.RestoredDisk) bool { return d.Volume != r.Disks[0].Volume })
	for _, d := range r.Disks {
		if fmt.Fprintf(&b, "  %-9s  %s", d.Action, d.Path); spread {
			fmt.Fprintf(&b, " in %s", d.Volume)
		}
		b.WriteString("\n")
	}
	for _, note := range r.Notes {
		fmt.Fprintln(&b, note)
	}
	if r.Undo != "" {
		fmt.Fprintf(&b, "To undo this within three days: trinas restore %s --at %s%s%s\n", selection, r.Undo,
			map[bool]string{true: " --replace"}[r.ReplacesOther], map[bool]string{true: " --shared-disks"}[r.SharedDisks])
	}
	return b.String()
}
