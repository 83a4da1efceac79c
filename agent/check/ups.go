package check

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/replica/text"
)

var (
	shutdownCommand = regexp.MustCompile(`(?m)^[ \t]*SHUTDOWNCMD[ \t=].*`) // upsmon.conf(5)
	absolutePath    = regexp.MustCompile(`/[^\s";]+`)
	setsPolicy      = regexp.MustCompile(`(?m)^[^#\n]*pvesh set .*shutdown_policy=`)
)

// checkUPS finds the script and the cron line from the manual of release 0.6.0.
func checkUPS(_ context.Context, _ Subject, h Host) []Finding {
	const upsmon = "/etc/nut/upsmon.conf"
	files := append(absolutePath.FindAllString(strings.Join(shutdownCommand.FindAllString(h.head(upsmon), -1), "\n"), -1),
		upsmon, "/etc/apcupsd/doshutdown", "/etc/cron.d/trinas-ups")
	files = slices.DeleteFunc(files, func(file string) bool { return !setsPolicy.MatchString(h.head(file)) })
	if len(files) == 0 {
		return nil
	}
	return []Finding{guestsCheck.warning("HA's shutdown_policy is changed for the UPS in "+text.List(files, "and")+
		", so the guests of a host that does not boot again can stay frozen",
		"have the UPS run trinas shutdown instead, delete the script and the cron line, and run trinas ha advise (see docs/power.md)")}
}

// head returns the beginning of a regular file, or "".
func (h Host) head(path string) string {
	path = filepath.Join(h.Root, path)
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, 128<<10)) // a part is examined too
	return string(b)
}
