package pve

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

func TestProxy_Permissions(t *testing.T) {
	maintenance := request{Do: "run", Name: "ha-manager", Args: []string{"crm-command", "node-maintenance", "enable", "n1"}}
	kill := request{Do: "kill", VMID: 100}
	for _, p := range []Permissions{{}, {Maintenance: true}, {KillGuests: true}} {
		permissions := func() Permissions { return p }
		if got := (Permissions{maintenance.allowed(permissions), kill.allowed(permissions)}); got != p {
			t.Errorf("with %+v the agent may %+v", p, got)
		}
	}
}

func TestProxy_BoundsFiles(t *testing.T) {
	files := open(t, folder(t, "n1")).files()
	if files.write(ours+"/n1.json", make([]byte, maxOwnFileBytes+1)) == nil {
		t.Error("a large file is stored")
	}
	for n := range maxOwnFiles + 1 {
		if err := files.write(fmt.Sprintf("%s/n%d.json", ours, n), nil); (err == nil) != (n < maxOwnFiles) {
			t.Fatalf("file %d: %v", n, err)
		}
	}
	if err := files.write(ours+"/n1.json", nil); err != nil {
		t.Errorf("replace a file: %v", err)
	}
}

// No request reveals Proxmox's secrets, or changes a file outside priv/trinas.
func FuzzDoor(f *testing.F) {
	for _, name := range []string{"priv/authkey.key", "priv/trinas/../authkey.key", "nodes/n1/qemu-server/100.conf", "ha/../priv/authkey.key", "priv/trinas/n1.json"} {
		for _, do := range []string{"read", "list", "write", "remove", "run", "kill"} {
			f.Add(fmt.Appendf(nil, `{"do": %q, "name": %q, "data": "eA==", "vmid": 100}`, do, name))
		}
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		var r request
		if json.Unmarshal(raw, &r) != nil {
			return
		}
		d := folder(t, "n1/qemu-server")
		before := map[string]string{"priv/authkey.key": "secret", "nodes/n1/qemu-server/100.conf": "cores: 1"}
		for name, text := range before {
			if err := os.WriteFile(filepath.Join(string(d), name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if a, _ := d.carryOut(r, func() Permissions { return Permissions{} }); string(a.Data) == "secret" || slices.Contains(a.Names, "authkey.key") {
			t.Errorf("the reply is %+v", a)
		}
		after := map[string]string{}
		err := fs.WalkDir(os.DirFS(string(d)), ".", func(name string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() && path.Dir(name) != ours {
				text, _ := os.ReadFile(filepath.Join(string(d), name))
				after[name] = string(text)
			}
			return err
		})
		if err != nil || !maps.Equal(after, before) {
			t.Errorf("the files are %q: %v", after, err)
		}
	})
}
