package points

import (
	"bufio"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// TaskDir is where Proxmox lists a node's tasks and keeps their logs.
const TaskDir = "/var/log/pve/tasks"

// runningBackup matches a line of the task list without an end time. Its groups are the task's ID, its
// process and its start in hexadecimal, and its guest if it has only one (PVE::UPID).
var runningBackup = regexp.MustCompile(`^(UPID:[\w-]+:([0-9A-F]{8}):[0-9A-F]+:([0-9A-F]{8}):vzdump:(\d*):[^\s/]+:) [01]$`)

// backupIncludes reports whether a running backup job may have listed a guest that exists since created.
// vzdump lists its guests before it waits for other jobs, and fails for one that is gone by its turn. So
// holding its lock would not help. Without a task list, no job is known.
func backupIncludes(taskDir string, vmid int, created time.Time) bool {
	tasks, _ := os.ReadFile(filepath.Join(taskDir, "active"))
	number := strconv.Itoa(vmid)
	for line := range strings.SplitSeq(string(tasks), "\n") {
		m := runningBackup.FindStringSubmatch(line)
		if m == nil || m[4] != "" && m[4] != number {
			continue
		}
		pid, _ := strconv.ParseInt(m[2], 16, 64)
		began, _ := strconv.ParseInt(m[3], 16, 64)
		if _, err := os.Stat("/proc/" + strconv.FormatInt(pid, 10)); err != nil || began < created.Unix() {
			continue
		}
		command, known := backupCommand(filepath.Join(taskDir, m[3][7:], m[1]))
		// With --all, a number in the command is an exclusion.
		if !known || slices.Contains(command, "--all=1") != slices.Contains(command, number) {
			return true
		}
	}
	return false
}

// backupCommand returns the words of a job's command. A job logs them once it stops waiting for others.
func backupCommand(log string) (words []string, known bool) {
	f, err := os.Open(log)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if _, command, found := strings.Cut(lines.Text(), "starting new backup job: "); found {
			command = strings.ReplaceAll(command, "--all 1", "--all=1")
			return strings.FieldsFunc(command, func(r rune) bool { return strings.ContainsRune(" ,;'", r) }), true
		}
	}
	return nil, false
}
