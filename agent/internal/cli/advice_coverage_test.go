package cli

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"trinas/agent/internal/problem"
)

// Frequent reasons in adviceExceptions.
const (
	onlyShows    = "its commands only show the cause or the progress; the cure is outside trinas, or time"
	needsLVM     = "lvextend needs a kernel with the device mapper: TestPool_Advice applies its sizes to a status"
	needsSystemd = "systemctl needs a booted system, as in make boot; trinas check only shows the cause"
)

// adviceExceptions has the advice that TestAdvice does not run, with the reason. A reason may name the
// tests that come closest.
var adviceExceptions = map[string]string{
	"address":                 "nodes need other IP addresses, and so network namespaces: TestReaddressed runs trinas node address",
	"agent-crashes":           onlyShows,
	"alerts-fail":             "it takes minutes of real time: TestMonitor_Undelivered ends it with a test message",
	"metadata-near-full":      "its advice is that of trinas check: TestProblems",
	"mount-soft":              "it needs a kernel with an NFS client",
	"port-not-served":         needsSystemd,
	"reads-unconfirmed":       needsSystemd,
	"unit-disabled":           needsSystemd,
	"versions-differ":         onlyShows,
	"agent-down":              needsSystemd,
	"agent-old":               needsSystemd,
	"bad-blocks":              "of its commands, trinas points mount needs libguestfs and a real image: TestPointsMount",
	"containers-wait":         "it needs a kernel with an NFS client: make containers-test follows it",
	"copy-bad-blocks":         "its commands only list the blocks; TestStoredMarks overwrites them, and gets a complete copy",
	"copy-differs":            "the next copy ends it, and trinas verify only looks for the cause: TestMirror_Verify",
	"copy-overdue":            "it arises only after five minutes; TestMirror runs trinas mirror revoke",
	"copy-unstartable":        "trinas mirror set --bridge needs a bridge on the machine: TestMirror_Unstartable simulates one",
	"cpu-saturated":           onlyShows,
	"data-lost":               "the repair is automatic, and trinas verify only lists the files",
	"disk-errors":             "read errors need FUSE: TestBadSectors_AsAnAdminSeesThem runs trinas verify --repair, TestDiskless replaces a disk, and TestBadSectors_InPool runs trinas pool rebuild",
	"disk-slow":               onlyShows,
	"election-waits":          "its advice is put together at run time, and names no command",
	"fallback-faulty":         onlyShows,
	"guests-hang":             needsSystemd,
	"ha-suspended":            "the advice is to wait, which the tests of agent/internal/disarm and make boot do",
	"guests-stayed-off":       "pvenode needs Proxmox; make boot activates the guest's disk in its place",
	"guests-wait":             onlyShows,
	"ha-node-without-storage": "it needs Proxmox's ha-manager: TestRepairs_Random applies the commands to a model of it",
	"link-cut":                onlyShows,
	"link-fallback":           onlyShows,
	"link-faulty":             onlyShows,
	"log-slow":                onlyShows,
	"mirror-near-limit":       "it needs over 1,600 guests: TestMirror_NearLimit lowers the limits, and follows its advice",
	"no-majority":             onlyShows + "; TestSurvive runs the forced recovery for lost nodes",
	"no-primary":              onlyShows,
	"node-leaving":            onlyShows,
	"node-twice":              "a copy of a machine needs a network namespace: TestCloned; the advice for node-removed runs trinas wipe",
	"point-overdue":           onlyShows,
	"pool-move-stuck":         onlyShows,
	"replica-behind":          onlyShows,
	"replica-missing":         "a node must die at one moment of a rebuild, which needs virtual time: TestCluster_RebuildElsewhere",
	"replica-slow":            onlyShows,
	"restart-fails":           "its commands, such as chmod, answer refusals that only the user and the sandbox of the unit meet, as in make boot",
	"space-released":          "its commands only show what is left, and the problem ends after a day",
	"split":                   "trinas status only shows the steps, and a partition needs network namespaces: TestSurvive_OnlyACable",
	"sync-disabled":           "zfs set needs ZFS, which only make zfs-test has",
	"thin-pool-full":          needsLVM,
	"thin-pool-near-full":     needsLVM,
	"thin-pool-unknown":       onlyShows,
	"verify-overdue":          "it arises only after two hours: TestVerify_Overdue lets a verification end it",
	"write-surge":             "trinas points only shows the last point before the surge, and the problem ends after a day",
	"writes-maybe-lost":       "it needs a power cut: TestLostTail_SingleReplica takes the mute from the advice",
}

// withoutCommand lists the problems whose advice names no command.
var withoutCommand = []string{
	"clock", "clock-jump", "metadata-full", "mirror-listen", "node-full", "node-near-full", "node-restored", "pool-full",
	"pool-near-full", "resync-stuck", "state-dir-failed", "witness-failed", "witness-slow",
}

// Goal: each kind of problem is in adviceScenarios, adviceExceptions or withoutCommand, and these list nothing that is gone.
func TestAdvice_Coverage(t *testing.T) {
	listed := slices.Concat(slices.Collect(maps.Keys(adviceExceptions)), withoutCommand)
	for _, s := range adviceScenarios {
		listed = append(listed, s.checks...)
	}
	for _, k := range problem.Kinds() {
		if !slices.Contains(listed, k.Name) {
			t.Errorf("run the advice for %s in one of adviceScenarios, or explain in adviceExceptions why not", k.Name)
		}
		listed = slices.DeleteFunc(listed, func(name string) bool { return name == k.Name })
	}
	if len(listed) > 0 {
		t.Errorf("%q are listed, but there are no such problems", listed)
	}
	tests := readTests(t)
	for check, reason := range adviceExceptions {
		for _, test := range regexp.MustCompile(`\bTest\w+`).FindAllString(reason, -1) {
			if !strings.Contains(tests, "func "+test+"(") {
				t.Errorf("the exception for %s names %s, which does not exist", check, test)
			}
		}
	}
}

// readTests returns the text of all tests.
func readTests(t *testing.T) string {
	var all strings.Builder
	for _, root := range []string{"agent", "replica", "test"} {
		err := filepath.WalkDir("../../../"+root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			content, err := os.ReadFile(path)
			all.Write(content)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all.String()
}
