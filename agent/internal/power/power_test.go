package power

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica"
)

// Goal: only this node's guests that Proxmox starts, and that have disks in volumes, are waited for.
func TestBootGuests(t *testing.T) {
	dir := t.TempDir()
	const disk = "scsi0: vms:1/d.raw\n"
	for name, text := range map[string]string{
		"storage.cfg":                   "trinas: vms\n\ttrinas-volume fast\n\ndir: local\n\tpath /x\n",
		"ha/resources.cfg":              "vm: 103\n\tstate started\n\nvm: 104\n\tstate stopped\n",
		"nodes/n1/qemu-server/100.conf": "onboot: 1\n" + disk,
		"nodes/n1/qemu-server/101.conf": disk,
		"nodes/n1/qemu-server/102.conf": "onboot: 1\nscsi0: local:1/d.raw\nunused0: vms:1/d.raw\n",
		"nodes/n1/qemu-server/103.conf": disk,
		"nodes/n1/qemu-server/104.conf": "onboot: 1\n" + disk,
		"nodes/n2/qemu-server/105.conf": "onboot: 1\n" + disk,
	} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	disks := []Disk{{"fast", "images/1/d.raw"}}
	if got, err := BootGuests(pve.Dir(dir), "n1"); err != nil || !reflect.DeepEqual(got, []Guest{{"100", disks}, {"103", disks}}) {
		t.Errorf("%+v: %v", got, err)
	}
}

// lateAgent answers from some time on. It claims to serve each volume, which gets its primary at the given time.
type lateAgent struct {
	answers   time.Time
	primaries map[string]time.Time
}

func (a lateAgent) Status(context.Context) (control.Status, error) {
	if time.Now().Before(a.answers) {
		return control.Status{}, control.ErrNoAgent
	}
	st := &replica.Status{Cluster: replica.ClusterStatus{Primary: "n1"}}
	for name, at := range a.primaries {
		if st.Volumes = append(st.Volumes, replica.VolumeStatus{Name: name}); !time.Now().Before(at) {
			st.Volumes[len(st.Volumes)-1].Primary = "n2"
		}
	}
	return control.Status{Status: st}, nil
}

func (lateAgent) Service(context.Context, string) (s control.Service, _ error) {
	s.Serving = true
	return s, nil
}

// Goal: guests wait for the agent and for their own volumes. At the limit, only those whose volume is missing remain.
func TestAwaitStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, said := time.Now(), ""
		agent := lateAgent{began.Add(time.Minute), map[string]time.Time{"fast": began.Add(5 * time.Minute), "bulk": began.Add(time.Hour)}}
		guests := []Guest{{"100", []Disk{{Volume: "fast"}, {Volume: "deleted"}}}, {"101", []Disk{{Volume: "fast"}, {Volume: "bulk"}}}}
		say := func(line string) { said = line }
		if lacking := AwaitStorage(t.Context(), agent, guests[:1], 10*time.Minute, say); len(lacking) != 0 || time.Since(began) != 5*time.Minute {
			t.Errorf("%v lack their volumes after %s", lacking, time.Since(began))
		}
		if lacking := AwaitStorage(t.Context(), agent, guests, 10*time.Minute, say); !reflect.DeepEqual(lacking, guests[1:]) || time.Since(began) != 15*time.Minute {
			t.Errorf("%v lack their volumes after %s", lacking, time.Since(began))
		}
		if !strings.HasSuffix(said, `before guests start: volume "bulk" has no primary yet`) {
			t.Errorf("the console says %q", said)
		}
	})
}

// Goal: a shutdown waits no longer than its limit, and not at all for an agent that fails.
func TestAwaitOtherGuests(t *testing.T) {
	for reply, want := range map[string]time.Duration{`["guests on n3 use volume vms"]`: time.Minute, "garbled": 0} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			send := func(context.Context, string, string, []byte) ([]byte, error) { return []byte(reply), nil }
			if err := AwaitOtherGuests(t.Context(), send, "n1", time.Minute, func(string) {}); err == nil || time.Since(began) != want {
				t.Errorf("%s: after %s: %v", reply, time.Since(began), err)
			}
		})
	}
}

// Goal: a guest is reported until it has started once.
func TestStayedOff(t *testing.T) {
	file := filepath.Join(t.TempDir(), "off")
	if err := NoteStayedOff(file, []Guest{{"100", []Disk{{"vms", "a"}}}, {"101", []Disk{{"vms", "b"}}}}); err != nil {
		t.Fatal(err)
	}
	active := func(want string) ImageState {
		return func(_ context.Context, _, path string) (s replica.ImageState, _ error) {
			if path == want {
				s.Writers = []string{"n2"}
			}
			return s, nil
		}
	}
	var s StayedOff
	for i, step := range []struct {
		state ImageState
		want  string
	}{{nil, "100 101"}, {active("a"), "101"}, {active(""), "101"}, {active("b"), ""}} {
		s.Update(t.Context(), file, step.state)
		got := ""
		for _, p := range s.Problems("n1") {
			got += p.Guests
		}
		if got != step.want {
			t.Errorf("step %d: %q are reported", i, got)
		}
	}
}
