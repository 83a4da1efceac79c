package mirror

import (
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: when a guest that cannot be mirrored gets a destroyed guest's number, the status and a takeover
// name both, also after a restart without the source. A guest that was only renamed stays the same guest.
func TestMirror_ReusedByUnprotected(t *testing.T) {
	simulate(t, singleNodes(41), func(w *world) {
		office, far := w.office, w.far
		const local = "\nscsi1: local-lvm:vm-100-disk-1\n"
		expect := func(reused bool, note string) {
			w.t.Helper()
			if g := far.guest("100"); g.Reused != reused || (g.FormerName == "oldshop") != reused {
				w.t.Errorf("the guest is %+v, want it reused: %t", g, reused)
			}
			if notes := strings.Join(far.mustRestore(control.RestoreRequest{Guest: "100", DryRun: true}).Notes, " "); !strings.HasPrefix(notes, note) || note == "" && notes != "" {
				w.t.Errorf("the notes are %q, want %q", notes, note)
			}
		}
		office.create("100", "oldshop", []byte("old"))
		far.mirror(office, control.OfferRequest{}, "last=1")
		far.awaitCopies("100")
		office.configure("100", "renamed", office.entry("100", 0)+local)
		time.Sleep(settled)
		expect(false, `This is the guest "oldshop". At the source, number 100 has the name "renamed" now.`)
		office.destroy("100")
		time.Sleep(settled)
		expect(false, `This is the guest "oldshop", which the source has removed.`)

		office.write(rawDisk("100", 0), 0, []byte("new"))
		office.configure("100", "newmail", office.entry("100", 0)+local)
		time.Sleep(settled)
		const both = `This is the guest "oldshop", which the source has removed. Its number has gone to another one there, the guest "newmail"`
		expect(true, both)
		office.crash(func() {
			far.crash(func() {}, 1)
			time.Sleep(settled)
			expect(true, both)
		}, 1)

		office.configure("100", "newmail", office.entry("100", 0)+"\n")
		far.awaitCopies("100")
		expect(false, "")
	})
}
