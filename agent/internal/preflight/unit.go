package preflight

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/unit"

	"trinas/agent/internal/program"
)

// Flag is the hidden flag of trinas agent that takes a Scope. The command then prints the result of Run
// as JSON, and exits.
const Flag = "preflight"

const unitName = "trinas.service"

// Unit is trinas.service as it is installed, with the admin's drop-ins.
type Unit struct {
	command    []string // ExecStart=
	properties []string // each as KEY=VALUE, in the order of the files
}

// FindUnit returns nil without root, without systemd, and without a unit that it can imitate.
func FindUnit(ctx context.Context) *Unit {
	if _, err := os.Stat("/run/systemd/system"); err != nil || os.Geteuid() != 0 {
		return nil
	}
	files, err := program.Output(ctx, "systemctl", "cat", unitName)
	if err != nil {
		return nil
	}
	return parseUnit(files)
}

// decidesAccess reports whether a key of [Service] changes which files and addresses a process sees. The
// keys for the unit's own directories are left out: systemd would change their owners, or remove them.
func decidesAccess(key string) bool {
	return strings.HasSuffix(key, "Paths") || slices.Contains([]string{
		"User", "Group", "SupplementaryGroups", "CapabilityBoundingSet", "AmbientCapabilities", "WorkingDirectory",
		"ProtectSystem", "ProtectHome", "PrivateTmp", "PrivateDevices", "PrivateMounts", "TemporaryFileSystem", "NetworkNamespacePath",
	}, key)
}

// ownVariable matches the assignments in Environment= that the agent reads. The others may hold secrets, and
// systemd-run refuses a malformed one, which systemd only skips.
var ownVariable = regexp.MustCompile(`"TRINAS_\w+=[^"]*"|'TRINAS_\w+=[^']*'|\bTRINAS_\w+=[^\s"']*`)

func parseUnit(files []byte) *Unit {
	options, err := unit.DeserializeOptions(bytes.NewReader(files))
	if err != nil {
		return nil
	}
	u := &Unit{}
	for _, o := range options {
		value := strings.ReplaceAll(o.Value, "\\\n", " ")
		switch {
		case o.Section != "Service":
		case o.Name == "ExecStart":
			u.command = strings.Fields(value)
		case o.Name == "Environment" && value != "": // an empty one resets the list
			for _, assignment := range ownVariable.FindAllString(value, -1) {
				u.properties = append(u.properties, "Environment="+assignment)
			}
		case o.Name == "Environment" || decidesAccess(o.Name):
			u.properties = append(u.properties, o.Name+"="+value)
		}
	}
	// Another program might ignore Flag and start a second agent. And only systemd can expand specifiers,
	// variables and quotes.
	if len(u.command) < 2 || !filepath.IsAbs(u.command[0]) || filepath.Base(u.command[0]) != "trinas" || u.command[1] != "agent" ||
		strings.ContainsAny(strings.Join(u.command, ""), `%$"'\`) || strings.Contains(strings.Join(u.properties, ""), "%") {
		return nil
	}
	return u
}

// Run calls Run in the installed program, in a transient unit with the user and the sandbox of this
// one. It returns within the limit: only that other process can hang with a disk.
func (u *Unit) Run(ctx context.Context, scope Scope, limit time.Duration) *Fault {
	// A file, because systemd-run --pipe needs D-Bus.
	out, err := os.CreateTemp("/run", "trinas-preflight-")
	if err != nil {
		return newFault(Sandbox, "the start cannot be tested: "+err.Error(), "free some space in /run")
	}
	defer os.Remove(out.Name())
	defer out.Close()
	args := []string{"--quiet", "--collect", "--service-type=oneshot", "--description=Test of the next start of trinas"}
	for _, p := range append([]string{"StandardOutput=file:" + out.Name(), "LogLevelMax=warning", "DefaultDependencies=no",
		fmt.Sprintf("TimeoutStartSec=%dms", (limit + time.Second).Milliseconds()), "TimeoutStopSec=1s"}, u.properties...) {
		args = append(args, "--property="+p)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err = program.Output(ctx, "systemd-run", slices.Concat(args, u.command, []string{"--" + Flag + "=" + string(scope)})...)
	answer, _ := os.ReadFile(out.Name()) // without one, the errors below apply
	var fault *Fault
	switch {
	case json.Unmarshal(answer, &fault) == nil:
		return fault
	case ctx.Err() != nil:
		return &Fault{Part: Data, Hangs: true, Cause: fmt.Sprintf("the test of the agent's start did not finish within %s", limit),
			Next: "see the kernel's log (dmesg) for a disk or a mount that does not answer, and try again"}
	}
	why := cmp.Or(string(bytes.TrimSpace(answer)), fmt.Sprint(program.Reason(err)))
	return newFault(Sandbox, "trinas does not run with the settings of "+unitName+": "+strings.Join(strings.Fields(why), " "),
		"see journalctl -e, and the drop-ins that systemctl cat trinas shows")
}

// IsActive reports whether the unit's agent has started and is running.
func IsActive(ctx context.Context) bool {
	_, err := program.Output(ctx, "systemctl", "is-active", "--quiet", unitName)
	return err == nil
}

// RecentFailure returns the error with which the unit's agent has just ended, or "". systemd repeats a
// failed start every two seconds. So this covers the causes that only a start finds, such as a port in use.
func RecentFailure(ctx context.Context) string {
	out, _ := program.Output(ctx, "journalctl", "--quiet", "--since=-30s", "--output=cat",
		"_SYSTEMD_UNIT="+unitName, "TRINAS_EVENT=agent-failed") // without the journal, no reason is known
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return lines[len(lines)-1]
}
