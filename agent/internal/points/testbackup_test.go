package points

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func writeTask(t *testing.T, dir, id, rest, log string) {
	err := errors.Join(os.MkdirAll(filepath.Join(dir, "9"), 0o700), os.WriteFile(filepath.Join(dir, "active"), []byte(id+rest+"\n"), 0o600))
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "9", filepath.Base(id)), []byte(log), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// Goal: a copy stays for exactly those backup jobs that may have it on their list.
func TestBackupIncludes(t *testing.T) {
	const logged, gone = "INFO: got global lock\nINFO: starting new backup job: vzdump ", 0x7fffffff
	self, created := os.Getpid(), time.Unix(0x6b000005, 0)
	for name, c := range map[string]struct {
		pid                    int
		began, task, rest, log string
		want                   bool
	}{
		"all guests":           {self, "6B000009", "vzdump:", " 0", logged + "--mode snapshot --all 1\n", true},
		"others are excluded":  {self, "6B000009", "vzdump:", " 0", logged + "--exclude '100,999990002' --all 1\n", true},
		"waiting for another":  {self, "6B000009", "vzdump:", " 1", "INFO: trying to get global lock - waiting...\n", true},
		"only the copy":        {self, "6B000009", "vzdump:999990001", " 0", logged + "999990001 --all 0\n", true},
		"the copy is excluded": {self, "6B000009", "vzdump:", " 0", logged + "--exclude '100,999990001' --all 1\n", false},
		"other guests":         {self, "6B000009", "vzdump:", " 0", logged + "100 101 --all 0\n", false},
		"one other guest":      {self, "6B000009", "vzdump:100", " 0", "", false},
		"older than the copy":  {self, "6A000009", "vzdump:", " 0", logged + "--all 1\n", false},
		"finished":             {self, "6B000009", "vzdump:", " 1 6B00000A OK", logged + "--all 1\n", false},
		"killed":               {gone, "6B000009", "vzdump:", " 0", logged + "--all 1\n", false},
		"another kind of task": {self, "6B000009", "startall:", " 0", "", false},
	} {
		dir := t.TempDir()
		writeTask(t, dir, fmt.Sprintf("UPID:n1:%08X:00000001:%s:%s:root@pam:", c.pid, c.began, c.task), c.rest, c.log)
		if got := backupIncludes(dir, 999990001, created); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// Goal: no line of the task list and no log makes the parser panic, and a finished task never counts.
func FuzzBackupIncludes(f *testing.F) {
	f.Add("6B000009:vzdump::root@pam:", "INFO: starting new backup job: vzdump --all 1\n")
	f.Add("9:vzdump:1:../x:", "starting new backup job: ")
	f.Fuzz(func(t *testing.T, tail, log string) {
		dir, id := t.TempDir(), fmt.Sprintf("UPID:n1:%08X:00000001:", os.Getpid())
		writeTask(t, dir, id+"6B000009:vzdump::root@pam:", " 0", log)
		backupIncludes(dir, 999990001, time.Time{})
		writeTask(t, dir, id, fmt.Sprintf("%+q", tail)+" 1 6B00000A OK", log)
		if backupIncludes(dir, 999990001, time.Time{}) {
			t.Errorf("the finished task %q counts", tail)
		}
	})
}
