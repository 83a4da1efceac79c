package points

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
)

// Goal: a name from a guest's disk stays one argument, through guestfish and through the shell.
// Method: this machine's shell.
func FuzzShellScript(f *testing.F) {
	for _, seed := range []string{"plain", "", `a'b"c\d`, "$(exit 3) `exit 4`; exit 5", "two\nlines\n7", "\xff*"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if strings.Contains(name, "\x00") {
			return // no argument has one
		}
		script := shellScript([]string{"printf", "<%s>", name})
		if strings.ContainsAny(script, "'\"\\\n") {
			t.Fatalf("guestfish would change %s", script)
		}
		if got, err := runScript(t, script); got != "<"+name+">" || err != nil {
			t.Errorf("got %q, want <%s>: %v", got, name, err)
		}
	})
}

func runScript(t *testing.T, script string) (string, error) {
	out, err := exec.Command("sh", "-c", script).Output()
	if err != nil {
		t.Fatal(err)
	}
	return scriptResult("program", string(out)+"\n")
}

// Goal: warnings stay out of a result, and a failure has its status and its first line.
func TestShellScript_Status(t *testing.T) {
	if got, err := runScript(t, shellScript([]string{"sh", "-c", "echo warning >&2; echo result"})); got != "result" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := runScript(t, shellScript([]string{"sh", "-c", "echo cause >&2; echo advice >&2; exit 2"})); !failedWith(err, 2) || err.Error() != "cause" {
		t.Errorf("a failure: %v", err)
	}
	_, err := scriptResult("program", "cut off")
	if _, isProgram := errors.AsType[*programError](err); err == nil || isProgram {
		t.Errorf("without a status: %v", err)
	}
}

// Goal: whatever the programs in the machine print, the survey ends and accounts for the disk.
func FuzzMountAll(f *testing.F) {
	f.Add("PTTYPE=gpt", "1 2 3\n4", "")
	f.Add("TYPE=LVM2_member", "", ",,")
	f.Add("TYPE=LVM2_member", "", "a,b,c")
	f.Add("TYPE=btrfs\nUUID=", "", "")
	f.Add("TYPE=linux_raid_member", "", "")
	f.Fuzz(func(t *testing.T, blkid, partx, lvm string) {
		m := &fakeMachine{answers: map[string]string{"blkid": "\n" + blkid, "partx": " " + partx, "pvs": " " + lvm, "lvs": " " + lvm + ","}}
		var got Contents
		if err := mountAll(m, []string{"scsi0"}, Keys{}, &got); err != nil || !strings.Contains(strings.Join(account(got), "\n"), "scsi0:") {
			t.Errorf("%q: %v", account(got), err)
		}
	})
}
