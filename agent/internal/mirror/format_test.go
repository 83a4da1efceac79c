package mirror

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
)

// Goal: a mirror that an earlier release has stored is listed, and its copy can be taken over. Method:
// its settings, files and snapshot are spelled out here. Never change them: add another mirror instead.
func TestStoredMirror(t *testing.T) {
	simulate(t, layout{seed: 12, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
		const dir, id = ".trinas-mirror/0a1b2c3d/", "100-19991231T235900Z-5f3a9c1e"
		far, ctx := w.far, w.t.Context()
		for file, text := range map[string]string{
			"copies/100/" + id: `{"digest":"d","running":true,"config":{"vmid":100,"kind":"vm","node":"n1","text":"c2NzaTA6IGE6MTAwL2QucmF3Cg=="},` +
				`"disks":[{"path":"images/100/d.raw","source":"a:100/d.raw","size_bytes":4}]}`,
			"guests":       `{"contact":"1999-12-31T23:59:50Z","guests":{"100":{"guest":"100","name":"shop","as_of":"1999-12-31T23:59:30Z"}}}`,
			"verified/100": `{"time":"1999-12-31T00:00:00Z"}`,
		} {
			far.must(far.service().store.Volumes()[0].Write(ctx, dir+file, json.RawMessage(text)))
		}
		far.write("arrived.raw", 0, []byte("data"))
		f := far.find("arrived.raw")
		far.do(volume.Op{Kind: volume.Snapshot, Name: "copy=0a1b2c3d-" + id, Files: []volume.FileRef{{File: f.File, Gen: f.Gen, Path: "images/100/d.raw"}}})
		far.must(far.Node(1).ChangeSetting(ctx, "vms", "mirror/0a1b2c3d", `{"name":"office","addresses":["office1:7374"],"every_sec":30,"rate":1048576,"keep":"last=6"}`))

		if g := far.guest("100"); g.Name != "shop" || g.Copies != 1 || g.AsOf.Format(time.TimeOnly) != "23:59:30" || g.Verified.IsZero() {
			w.t.Errorf("the guest is %+v", g)
		}
		if done := far.mustRestore(control.RestoreRequest{Guest: "100"}); string(done.Config.Text) != "scsi0: far:100/d.raw\n" || done.LastRunning.IsZero() {
			w.t.Errorf("the takeover yields %+v", done)
		}
		far.expect("images/100/d.raw", []byte("data"))
	})
}

// Goal: two sites of different releases derive the same keys, and read each other's frames.
func TestWireFormat(t *testing.T) {
	key := secret(bytes.Repeat([]byte{1}, secretBytes))
	if got := key.id() + " " + hex.EncodeToString(key.derive(sourceRole)[:4]) + " " + hex.EncodeToString(key.derive(mirrorRole)[:4]); got != "a4bc1ecfbb84767ca5ad110796558a38 b8b22e0b 49a333b5" {
		t.Errorf("the keys are %s", got)
	}
	raw, _ := hex.DecodeString("0420000000000000" + "0200" + "0d000000" + "0000000000000000" + "00100080" + "0020000000000000" + "04000000" + "28b52ffd2004210000" + "64617461")
	f, err := newCodec().decode(bytes.NewReader(raw), 0, 8196)
	if err != nil || f.next != 8196 || string(f.data) != "data" || !slices.Equal(f.ranges, []volume.ChangedRange{{Length: 4096, Zero: true}, {Offset: 8192, Length: 4}}) {
		t.Errorf("the frame is %+v, %v", f, err)
	}
	raw, _ = hex.DecodeString("0420000000000000" + "0200" + "00000000" + "0000000000000000" + "00100040" + "0010000000000000" + "00100080")
	f, err = newCodec().decode(bytes.NewReader(raw), 0, 8196)
	if err != nil || !slices.Equal(f.bad, badRanges{{0, 4096}}) || len(f.ranges) != 1 || !bytes.Equal(newCodec().encode(f), raw) {
		t.Errorf("the frame with a bad block is %+v, %v", f, err)
	}
}
