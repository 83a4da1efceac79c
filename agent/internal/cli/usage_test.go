package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/term"
)

// eachCommand visits every command of a new tree.
func eachCommand(visit func(*cobra.Command)) {
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		visit(cmd)
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(clitest.NewTree(io.Discard, io.Discard))
}

// printed is what the program prints for an error.
func printed(err error) string {
	if err == nil {
		return ""
	}
	var b bytes.Buffer
	printError(term.NewErrorScreen(&b), err)
	return b.String()
}

// Goal: a mistake on the command line is named, with a suggestion or the usage line.
func TestUsage_Mistakes(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "none.sock")
	const tooLarge = "99999999999999999999"
	for line, want := range map[string]string{
		"stauts":                         `unknown command "stauts" for "trinas": did you mean "trinas status"?`,
		"volme create vms --replicas 3":  `unknown command "volme" for "trinas": did you mean "trinas volume"?`,
		"volume craete vms":              `unknown command "craete" for "trinas volume": did you mean "trinas volume create"?`,
		"node add n4":                    `unknown command "add" for "trinas node": did you mean "trinas token" or "trinas join"?`,
		"trash restore vms a.raw --yes":  `--yes applies only to a whole guest: leave it out, or give only the guest's number`,
		"verify":                         "missing argument VOLUME\nusage: trinas verify VOLUME [flags]",
		"volume scrub vms":               `unknown command "scrub" for "trinas volume": did you mean "trinas mirror verify" or "trinas verify"?`,
		"rollback":                       `unknown command "rollback" for "trinas": did you mean "trinas image rollback"?`,
		"pve-dor":                        `unknown command "pve-dor" for "trinas": see trinas --help`,
		"status --wacth":                 `unknown flag --wacth: did you mean "--watch"?`,
		"status -json":                   `unknown flag -json: did you mean "--json"?`,
		"volume rm vms -y":               `unknown flag -y: did you mean "--yes"?`,
		"status --nothing":               `unknown flag --nothing: see trinas status --help`,
		"volume create":                  "missing argument NAME\nusage: trinas volume create NAME [flags]",
		"volume create a b c":            "unexpected argument \"b\"\nusage: trinas volume create NAME [flags]",
		"status vms":                     "unexpected argument \"vms\"\nusage: trinas status [flags]",
		"volume move":                    "missing arguments VOLUME and FROM\nusage: trinas volume move VOLUME FROM [TO] [flags]",
		"volume rm":                      "missing argument NAME\nusage: trinas volume delete NAME --yes [flags]",
		"image snapshot vms:100/a.raw":   "missing argument NAME\nusage: trinas image snapshot VOLUME NAME PATH... [flags]",
		"join":                           "missing argument ADDRESS\nusage: trinas join ADDRESS --token TOKEN [flags]",
		"node survive":                   "missing flag --without\nusage: trinas node survive --without NODE,NODE [VOLUME...] [flags]",
		"scrub vms --stop --repair":      "--repair and --stop cannot be used together\nusage: trinas verify VOLUME [flags]",
		"volume create a --replicas=two": `--replicas: "two" is not a whole number`,
		"drill --rounds=" + tooLarge:     `--rounds: "` + tooLarge + `" is out of range`,
		"status --watch=maybe":           `--watch: "maybe" is neither true nor false`,
		"init --name":                    "--name needs a value: name of the cluster\nusage: trinas init [flags]",
	} {
		_, err := clitest.Run(t, append([]string{"--socket", socket}, strings.Fields(line)...)...)
		if got := printed(err); got != "trinas: "+want+"\n" {
			t.Errorf("trinas %s:\n%swant %s", line, got, want)
		}
	}
	if got := printed(fmt.Errorf("a: %w", context.DeadlineExceeded)); got != "trinas: a: timed out\n" {
		t.Errorf("a time-out: %s", got)
	}
}

// Goal: every command names its missing and surplus arguments, so its usage line matches its check.
func TestUsage_AllCommands(t *testing.T) {
	eachCommand(func(cmd *cobra.Command) {
		if cmd.HasSubCommands() {
			return
		}
		names := requiredArgs(cmd)
		for given, name := range names {
			got := printed(cmd.ValidateArgs(slices.Repeat([]string{"x"}, given)))
			first, usage, _ := strings.Cut(got, "\n")
			if !strings.Contains(first, "missing argument") || !strings.Contains(first, name) || !strings.HasPrefix(usage, "usage: "+cmd.CommandPath()) {
				t.Errorf("%s with %d arguments: %q", cmd.CommandPath(), given, got)
			}
		}
		got := printed(cmd.ValidateArgs(slices.Repeat([]string{"x"}, 9)))
		if !strings.Contains(cmd.Use, "...") && !strings.HasPrefix(got, "trinas: unexpected argument \"x\"\nusage: ") {
			t.Errorf("%s with 9 arguments: %q", cmd.CommandPath(), got)
		}
	})
}

// Goal: no wrong value of any flag gives an error with a Go name, and durations may have days.
func TestUsage_FlagValues(t *testing.T) {
	jargon := regexp.MustCompile(`strconv|Parse|syntax|time:|netip|\b(u?int\d*|bool|column)\b`)
	refused := 0
	eachCommand(func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			for _, value := range []string{`x"y`, "1.5.", "99999999999999999999", ""} {
				if err := cmd.ParseFlags([]string{"--" + f.Name + "=" + value}); err != nil {
					refused++
					if got := cmd.FlagErrorFunc()(cmd, err).Error(); jargon.MatchString(got) || !strings.HasPrefix(got, "--"+f.Name) {
						t.Errorf("%s --%s=%s: %s", cmd.CommandPath(), f.Name, value, got)
					}
				}
			}
			if f.Value.Type() == "duration" {
				if err := f.Value.Set("2d"); err != nil || f.Value.String() != "48h0m0s" {
					t.Errorf("%s --%s=2d: %s, %v", cmd.CommandPath(), f.Name, f.Value, err)
				}
			}
		})
	})
	if refused < 100 {
		t.Errorf("only %d values were refused", refused)
	}
}

func TestAliases(t *testing.T) {
	for line, want := range map[string]string{
		"volume ls": "volume list", "node ls": "node list", "image ls": "image list", "keys ls": "keys list", "rescue ls": "rescue list",
		"volume rm": "volume delete", "volume remove": "volume delete", "node rm": "node remove", "scrub": "verify",
		"volume destroy": "volume delete", "pool delete": "pool remove", "image delete": "image rm", "points rm": "points delete",
		"trash rm": "trash empty", "image rm-snapshot": "image delete-snapshot", "points unmount": "points umount",
		"mirror list": "mirror status", "ha ls": "ha status", "points ls": "points list",
	} {
		cmd, _, err := clitest.NewTree(io.Discard, io.Discard).Find(strings.Fields(line))
		if err != nil || cmd.CommandPath() != "trinas "+want {
			t.Errorf("trinas %s is %s, %v", line, cmd.CommandPath(), err)
		}
	}
}

// Goal: list works in every group that has something to list, and the help shows no second spelling.
func TestGroups(t *testing.T) {
	eachCommand(func(cmd *cobra.Command) {
		if cmd.HasSubCommands() && !cmd.Hidden && cmd.Name() != "alert" && subcommand(cmd, "list") == nil {
			t.Errorf("%s list is no command", cmd.CommandPath())
		}
		if strings.Contains(cmd.UsageString(), "Aliases") {
			t.Errorf("the help of %s shows its aliases", cmd.CommandPath())
		}
		if strings.Contains(cmd.Use, "VOLUME|GUEST") && cmd.Flag("guest") == nil {
			t.Errorf("%s takes a guest's number, and has no flag for it", cmd.CommandPath())
		}
	})
}

// Goal: the help shows cobra's own flags like ours, without a value.
func TestHelp_Switches(t *testing.T) {
	for _, line := range []string{"--help", "volume create --help", "help status", "completion bash --help"} {
		if got, err := clitest.Run(t, strings.Fields(line)...); err != nil || !strings.Contains(got, "-h, --help ") || strings.Contains(got, "[=") {
			t.Errorf("trinas %s: %v:\n%s", line, err, got)
		}
	}
}

func TestVersionFlag(t *testing.T) {
	for _, more := range []string{"--json=false", "--json"} {
		want, _ := clitest.Run(t, "version", more)
		if got, err := clitest.Run(t, "--version", more); err != nil || got != want || !strings.Contains(got, clitest.Version) {
			t.Errorf("--version %s: %q, %v", more, got, err)
		}
	}
}
