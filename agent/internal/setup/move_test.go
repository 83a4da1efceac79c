package setup

import (
	"errors"
	"os"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/replica"
	"trinas/replica/disk"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func hostWithNode(t *testing.T) (Host, string) {
	h, top := testHost(t)
	_, err := replica.Init(replica.Options{Disk: disk.OS(h.DefaultDir), Advertise: "127.0.0.1:1", SegmentBytes: 1 << 20}, "office", "n1")
	must(t, errors.Join(err, os.WriteFile(h.DefaultDir+"/events.log", nil, 0o600), os.WriteFile(h.DefaultDir+"/notes", nil, 0o600)))
	return h, top
}

func moveTo(dir string) Move {
	return Move{To: dir, OwnFiles: []string{"events.log"}, Progress: func(int64, int64) {}}
}

// Goal: after each step at which a move can be killed, the agent finds the node or says what to do,
// and the same command completes the move. Method: the steps are taken by hand.
func TestMoveData_Resumed(t *testing.T) {
	for steps := range 4 {
		h, top := hostWithNode(t)
		from, m := h.DefaultDir, moveTo(top+"/disk/new")
		choice, err := config.LoadChoice(h.ConfigFile)
		must(t, err)
		if steps >= 1 {
			lock, err := h.copyNode(t.Context(), m, choice)
			must(t, err)
			must(t, lock.Release())
		}
		if steps >= 2 {
			must(t, replica.SwitchNode(disk.OS(from), disk.OS(m.To)))
		}
		if steps >= 3 {
			choice.DataDir, choice.MovedFrom = m.To, from
			must(t, choice.Save())
		}
		h.Config.DataDir = choice.DataDir
		if err := h.Look(); (err != nil) != (steps == 2) || err != nil && !strings.Contains(err.Error(), "trinas node move-data "+m.To) {
			t.Errorf("after %d steps the agent sees: %v", steps, err)
		}
		if steps == 2 {
			if _, err := h.MoveData(t.Context(), moveTo(top+"/disk/other")); err == nil || !strings.Contains(err.Error(), m.To) {
				t.Errorf("a second move in the middle of the first: %v", err)
			}
		}
		moved, err := h.MoveData(t.Context(), m)
		must(t, err)
		member, err := replica.Inspect(disk.OS(m.To))
		_, ownErr := os.Stat(m.To + "/events.log")
		must(t, errors.Join(err, ownErr))
		after, err := config.LoadChoice(h.ConfigFile)
		must(t, err)
		left, want := entriesOf(from), config.Choice{File: choice.File, DataDir: m.To, InsteadOf: from}
		if moved.From != from || moved.Device != "/dev/sdb" || member.Node != "n1" || after != want || strings.Join(left, " ") != "notes" {
			t.Errorf("after %d steps: %+v, %+v; left: %v", steps, moved, after, left)
		}
	}
}

// Goal: a move to an unfit directory is refused, and changes nothing.
func TestMoveData_Refused(t *testing.T) {
	h, top := hostWithNode(t)
	must(t, os.Symlink(h.DefaultDir, top+"/link"))
	for dir, want := range map[string]string{
		"default": "there already", "link": "there already", "default/new": "overlaps", "memory": "in memory",
		"nas/new": "on nfs", "disk/full": "not empty", "none/new": "does not exist",
	} {
		if _, err := h.MoveData(t.Context(), moveTo(top+"/"+dir)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", dir, err)
		}
	}
	_, err := replica.Inspect(disk.OS(h.DefaultDir))
	if _, choiceErr := os.Stat(top + "/trinas.auto.toml"); err != nil || choiceErr == nil {
		t.Errorf("something has changed: %v, %v", err, choiceErr)
	}
}
