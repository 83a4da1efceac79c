package power

import (
	"context"
	"errors"
	"fmt"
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

// bootGuestsOf reads the guests of n1, which have these configurations, onboot, and IDs from 100.
func bootGuestsOf(t *testing.T, resources string, configs ...string) BootGuests {
	dir, files := t.TempDir(), map[string]string{
		"storage.cfg":                   "trinas: vms\n\ttrinas-volume fast\n\ndir: local\n\tpath /mnt\n\ndir: below\n\tpath /mnt/pve/vms/dir\n",
		"mapping/directory.cfg":         "ours\n\tmap node=n1,path=/mnt/pve/vms/x\n\tmap node=n2,path=/x\n\nother\n\tmap node=n1,path=/x\n",
		"ha/resources.cfg":              resources,
		"nodes/n1/qemu-server/200.conf": onVolume,
		"nodes/n2/qemu-server/201.conf": "onboot: 1\n" + onVolume,
	}
	for i, text := range configs {
		files[fmt.Sprintf("nodes/n1/qemu-server/%d.conf", 100+i)] = "onboot: 1\n" + text
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	guests, err := ReadBootGuests(pve.Dir(dir), "n1", "127.0.0.1:/fast /srv/fast/ nfs hard\n#127.0.0.1:/fast /x nfs hard\n")
	if err != nil {
		t.Fatal(err)
	}
	return guests
}

const onVolume = "scsi0: vms:1/d.raw\n"

// Goal: a guest waits for a volume in whichever way it uses it, and only then.
func TestBootGuests_Needs(t *testing.T) {
	for config, needs := range map[string]bool{
		"ide2: vms:iso/a.iso,media=cdrom":                     true,
		"hookscript: vms:snippets/a":                          true,
		"cicustom: meta=local:snippets/a,user=vms:snippets/b": true,
		"vmstate: vms:1/state.raw":                            true,
		"scsi0: below:1/d.raw":                                true,
		"mp0: /mnt/pve/vms/a,mp=/a":                           true,
		"mp0: /srv,mp=/a":                                     true,
		"lxc.mount.entry: /srv/fast a none bind":              true,
		"args: -drive 'file=/mnt/pve/vms/a'":                  true,
		"virtiofs0: dirid=ours,cache=auto":                    true,
		"[PENDING]\n" + onVolume:                              true,
		"[snapshot]\n" + onVolume:                             false,
		"#" + onVolume:                                        false,
		"virtiofs0: other":                                    false,
		"mp0: /mnt/pve/vms2,mp=/srv/fast":                     false,
		"scsi0: local:1/d.raw\nunused0: vms:1/d.raw":          false,
	} {
		want := BootGuests{early: []string{"100"}}
		if needs {
			want = BootGuests{onVolumes: []Guest{{"100", []Disk{{Volume: "fast"}}}}}
		}
		if got := bootGuestsOf(t, "", config); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v", config, got)
		}
	}
}

// Goal: no guest starts before one that the admin has put first, and none of HA's starts without HA.
func TestBootGuests_Order(t *testing.T) {
	const resources = "vm: 100\n\tstate started\n\nvm: 101\n\tstate stopped\n\nvm: 102\n\tstate started\n\nvm: 103\n\tstate ignored\n"
	for want, got := range map[string]BootGuests{
		"[101] [] []":            bootGuestsOf(t, "", onVolume, "", onVolume+"template: 1\nstartup: 1"),
		"[101 102] [103 104] []": bootGuestsOf(t, "", onVolume+"startup: order=2", "startup: 1", "startup: down=5,order=2", "startup: order=10", ""),
		"[102] [101] []":         bootGuestsOf(t, "", onVolume+"startup: up=30", "", "startup: 9"),
		"[103] [] [102]":         bootGuestsOf(t, resources, onVolume+"startup: 1", onVolume, "", ""),
	} {
		if fmt.Sprint(got.early, got.ordered, got.ofHA) != want || !reflect.DeepEqual(got.onVolumes, []Guest{{"100", []Disk{{"fast", "images/1/d.raw"}}}}) {
			t.Errorf("%+v, want %s", got, want)
		}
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

// Goal: guests wait for the agent and for their own volumes, and those whose volume is missing remain at the end. The
// others start once, and only if Proxmox is about to start them.
func TestAwaitStorage(t *testing.T) {
	const booting = "ActiveState=inactive\nJob=7\nAfter=unlock.service pve-ha-lrm.service trinas-startup.service\n"
	guests := []Guest{{"100", []Disk{{Volume: "fast"}, {Volume: "deleted"}}}, {"101", []Disk{{Volume: "fast"}, {Volume: "bulk"}}}}
	for name, c := range map[string]struct {
		unit             string
		guests, lacking  []Guest
		stopAfter, takes time.Duration
		starts           int
	}{
		"served late":       {booting, guests[:1], nil, time.Hour, 5 * time.Minute, 1},
		"the limit":         {booting, guests, guests[1:], time.Hour, 10 * time.Minute, 1},
		"stopped":           {booting, guests, guests[1:], 6 * time.Minute, 6 * time.Minute, 1},
		"no wait":           {booting, nil, nil, time.Hour, 0, 0},
		"an upgrade":        {"ActiveState=active\nJob=\n", guests, nil, time.Hour, 0, 0},
		"pve-guests is off": {"ActiveState=inactive\nJob=\n", guests[:1], nil, time.Hour, 5 * time.Minute, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, said, ran := time.Now(), "", ""
			ctx, cancel := context.WithTimeout(t.Context(), c.stopAfter)
			defer cancel()
			lacking := Boot{
				Agent: lateAgent{began.Add(time.Minute), map[string]time.Time{"fast": began.Add(5 * time.Minute), "bulk": began.Add(time.Hour)}},
				Limit: 10 * time.Minute, Say: func(line string) { said = line },
				Run: func(_ context.Context, _ string, args ...string) ([]byte, error) {
					ran += strings.Join(args, "\n")
					return []byte(c.unit), nil
				},
			}.AwaitStorage(ctx, BootGuests{onVolumes: c.guests, early: []string{"102", "103"}})
			if fmt.Sprint(lacking) != fmt.Sprint(c.lacking) || time.Since(began) != c.takes {
				t.Errorf("%s: %v lack their volumes after %s", name, lacking, time.Since(began))
			}
			if strings.Count(ran, "startall --vms 102,103\n") != c.starts || strings.Count(ran, "After=dbus.service unlock.service\n") != c.starts {
				t.Errorf("%s: ran %s", name, ran)
			}
			if c.takes > 0 && !strings.HasSuffix(said, "has no primary yet; to end the wait, run systemctl stop trinas-startup") {
				t.Errorf("%s: the console says %q", name, said)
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
	s := StayedOff{root: t.TempDir()}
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

// Goal: a guest without a disk in a volume is reported until it runs.
func TestStayedOff_NoDisk(t *testing.T) {
	s := StayedOff{root: t.TempDir()}
	file, disks := filepath.Join(s.root, "off"), []Disk{{Volume: "vms"}}
	if err := errors.Join(NoteStayedOff(file, []Guest{{"100", disks}, {"101", disks}, {"102", disks}}),
		os.MkdirAll(s.root+"/sys/fs/cgroup/qemu.slice/100.scope", 0o755), os.MkdirAll(s.root+"/sys/fs/cgroup/lxc/101", 0o755)); err != nil {
		t.Fatal(err)
	}
	s.Update(t.Context(), file, func(context.Context, string, string) (replica.ImageState, error) {
		return replica.ImageState{}, replica.ErrNoImage
	})
	if p := s.Problems("n1"); len(p) != 1 || p[0].Guests != "102" {
		t.Errorf("%+v", p)
	}
}

// Goal: Proxmox starts no guest of HA until that is armed again, however late the quorum comes. Other hosts do not wait.
func TestAwaitArming(t *testing.T) {
	const stopped = "vm: 100\n\tstate stopped\n"
	for _, c := range []struct {
		resources           string
		quorum, armed, want time.Duration
	}{
		{stopped, 0, time.Minute, time.Minute},
		{stopped, time.Hour, 63 * time.Minute, 63 * time.Minute},
		{stopped, 0, time.Hour, armingTimeout},
		{"vm: 200\n\nvm: 201\n", 0, time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			b := Boot{HA: func() (bool, bool) { return time.Since(began) < c.armed, time.Since(began) >= c.quorum },
				Say: func(string) {}, Run: func(context.Context, string, ...string) ([]byte, error) { return []byte("ActiveState=inactive"), nil }}
			if b.AwaitArming(t.Context(), bootGuestsOf(t, c.resources, onVolume)); time.Since(began) != c.want {
				t.Errorf("%+v: it has waited for %s", c, time.Since(began))
			}
		})
	}
}
