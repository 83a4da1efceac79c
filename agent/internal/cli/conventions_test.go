package cli

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/test/need"
)

// untilSaid runs a command until its standard error has a text, and then interrupts it.
func untilSaid(t *testing.T, want string, args ...string) {
	t.Helper()
	ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
	defer interrupt()
	said := &watchedText{want: want, found: interrupt}
	cmd := clitest.NewTree(io.Discard, said)
	cmd.SetArgs(args)
	if err := cmd.ExecuteContext(ctx); !strings.Contains(said.text, want) {
		t.Errorf("trinas %s: %v, and %q lacks %q", strings.Join(args, " "), err, said.text, want)
	}
}

type watchedText struct {
	text, want string
	found      func()
}

func (w *watchedText) Write(p []byte) (int, error) {
	if w.text += string(p); strings.Contains(w.text, w.want) {
		w.found()
	}
	return len(p), nil
}

// Goal: on real agents, changes of volumes and rules are one event each, also after a restart;
// mistyped names get suggestions; and a verification says why it waits.
func TestCommand_Conventions(t *testing.T) {
	need.LongRun(t) // three agents
	agents := agenttest.StartCluster(t, 3, clitest.RunAgent())
	on := func(node int, line string) []string {
		return append(strings.Fields(line), "--socket", agents[node].Config.Control.Socket)
	}
	for i, line := range []string{"volume create old", "volume allow old 192.0.2.0/24", "volume deny old 192.0.2.0/24",
		"volume rm old --yes", "volume create vms"} {
		if _, err := clitest.Run(t, on(i%3, line)...); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	for line, want := range map[string]string{
		"volume show vsm": `did you mean "vms"?`, "image ls VMS": `did you mean "vms"?`, "node rm nn2": `did you mean "n2"?`,
		"volume rm other --yes": "(see trinas volume list)", "volume deny vms 192.0.2.1": "that it has", "volume create vms": "volume list",
	} {
		if _, err := clitest.Run(t, on(0, line)...); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}

	if err := agents[0].Stop(); err != nil {
		t.Fatal(err)
	}
	agents[0].Client, agents[0].Stop = clitest.StartAgent(t, agents[0].Config)
	agenttest.WaitFor(t, agents[0].Client, "the volume", func(st control.Status) bool {
		return st.Status != nil && len(st.Volumes) == 1 && st.Volumes[0].Primary != "" && base.AbsentReplicas(st.Volumes[0]) == ""
	})
	var all control.Events
	agenttest.WaitFor(t, agents[0].Client, "all nodes' events", func(st control.Status) bool {
		var err error
		all, err = agents[0].Events(t.Context(), time.Time{})
		return err == nil && len(all.Missing) == 0 && st.Agent.State == control.Running
	})
	var got []string
	for _, e := range all.Events {
		if slices.Contains([]string{"volume-created", "volume-deleted", "access-rule-set", "access-rule-removed"}, e.Event) {
			got = append(got, strings.TrimSpace(e.Event+" "+e.Volume+" "+e.Details["client"]))
		}
	}
	want := []string{"volume-created old", "access-rule-set old 192.0.2.0/24", "access-rule-removed old 192.0.2.0/24",
		"volume-deleted old", "volume-created vms"}
	if !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}

	_ = agents[2].Stop() // what counts is that it is down
	untilSaid(t, "waits: node n3 is unreachable. It continues automatically", on(0, "scrub vms")...)
	_ = agents[1].Stop()
	agenttest.WaitFor(t, agents[0].Client, "no primary", func(st control.Status) bool { return st.Volumes[0].Primary == "" })
	untilSaid(t, "waits: the volume has no primary", on(0, "verify vms")...)
}

// Goal: in every command, a flag that is repeated adds up or is refused.
func TestConventions_RepeatedFlags(t *testing.T) {
	values := map[string][2]string{"bool": {"true", "false"}, "duration": {"1s", "2s"}, "stringToString": {"a=1", "b=2"}}
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		try := func(f *pflag.Flag) {
			pair := cmp.Or(values[f.Value.Type()], [2]string{"1", "2"})
			if err := f.Value.Set(pair[0]); err != nil {
				return // an inherited flag, which was tried before
			}
			if err := f.Value.Set(pair[1]); err == nil && !strings.Contains(f.Value.String(), pair[0]) {
				t.Errorf("%s --%s drops its first value", cmd.CommandPath(), f.Name)
			}
		}
		cmd.Flags().VisitAll(try)
		cmd.PersistentFlags().VisitAll(try)
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(clitest.NewTree(io.Discard, io.Discard))
	if _, err := clitest.Run(t, "protect", "vms", "--guest", "100", "--guest", "101"); err == nil || !strings.Contains(err.Error(), "--guest: it is given twice") {
		t.Error(err)
	}
}

// Goal: an empty value never counts as an absent one, in any command.
func TestConventions_EmptyValues(t *testing.T) {
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			fresh, _, _ := clitest.NewTree(io.Discard, io.Discard).Find(strings.Fields(cmd.CommandPath())[1:])
			if cmd.Name() != "agent" && cmp.Or(fresh.ParseFlags([]string{"--" + f.Name + "="}), refuseEmpty(fresh, nil)) == nil {
				t.Errorf("%s accepts an empty --%s", cmd.CommandPath(), f.Name)
			}
		})
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(clitest.NewTree(io.Discard, io.Discard))
	for want, args := range map[string][]string{
		"--at is empty":       {"image", "export", "vms", "images/100/a.raw", "-", "--at", ""},
		"--guest is empty":    {"mirror", "takeover", "office", "--guest", ""},
		"argument 2 is empty": {"points", "delete", "100", ""},
	} {
		if _, err := clitest.Run(t, args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", args, err)
		}
	}
}

// Goal: lists need no volume, and a guest's number stands for its part of all its volumes, unless a volume has
// that name. Method: a real agent.
func TestConventions_VolumesAndGuests(t *testing.T) {
	need.LongRun(t) // an agent
	agent := agenttest.StartCluster(t, 1, clitest.RunAgent())[0]
	disk := filepath.Join(t.TempDir(), "disk.raw")
	if err := os.WriteFile(disk, []byte(strings.Repeat("x", 4096)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ line, has, lacks string }{
		{line: "image list", has: "No volumes"},
		{line: "volume create vms"}, {line: "volume create bulk"},
		{line: "image import vms:100/vm-100-disk-0.raw " + disk}, {line: "image import bulk:100/vm-100-disk-1.raw " + disk},
		{line: "image import vms:101/vm-101-disk-0.raw " + disk}, {line: "image import vms:109/vm-109-disk-0.raw " + disk},
		{line: "image snapshot monday vms:100/vm-100-disk-0.raw vms:101/vm-101-disk-0.raw"},
		{line: "image list", has: `(?s)^Volume bulk:\n.*100-disk-1.*\n\nVolume vms:\n.*101-disk-0`},
		{line: "image list --json", has: `(?s)^\{\s*"bulk": \[.*"vms": \[`},
		{line: "image list vms --json", has: `^\[`},
		{line: "image list 100", has: `(?s)100-disk-1.*100-disk-0`, lacks: "101"},
		{line: "image list 100 --guest 101", has: "leave one out"},
		{line: "image list 555", has: "555 is neither a volume nor a guest"},
		{line: "image snapshots", has: `(?s)No snapshots.*100-disk-0.*101-disk-0`},
		{line: "image snapshots 101", has: `^SNAPSHOT.*\nmonday .*101-disk-0`, lacks: "100-disk"},
		{line: "df 101", has: "101-disk-0", lacks: "100-disk"},
		{line: "verify --status", has: `(?s)bulk was never verified.*vms was never verified`},
		{line: "protect 101 --keep last=2 --every 1h", has: `vms +all +off.*\n +101 +every 1h, keep last=2`},
		{line: "points list", has: `\n101 .* every 1h`},
		{line: "health list", has: "no-redundancy|WARNING|OK"},
		{line: "image rm vms:109/vm-109-disk-0.raw --yes"}, {line: "image rm bulk:100/vm-100-disk-1.raw --yes"},
		{line: "trash list 109", has: "109-disk-0", lacks: "100-disk"},
		{line: "df 100", has: "100-disk-0", lacks: "bulk"},
		{line: "trash rm 100", has: "the trash of guest 100 in bulk would be deleted"},
		{line: "trash rm 100 --yes", has: "1 disk"},
		{line: "trash restore 109 --config " + os.DevNull, has: "Guest 109 is restored"},
	} {
		out, err := clitest.Run(t, append(strings.Fields(step.line), "--socket", agent.Config.Control.Socket)...)
		if out += printed(err); step.has == "" && err != nil || !regexp.MustCompile(step.has).MatchString(out) || step.lacks != "" && strings.Contains(out, step.lacks) {
			t.Errorf("trinas %s:\n%s\nwant %q, and not %q", step.line, out, step.has, step.lacks)
		}
	}
}
