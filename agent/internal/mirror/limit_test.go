package mirror

import (
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: health warns before a mirror has its maximum of guests or disks, and for as long as a new guest
// is left out for that reason. Following the advice ends the warning.
func TestMirror_NearLimit(t *testing.T) {
	simulate(t, singleNodes(34), func(w *world) {
		office, far := w.office, w.far
		far.service().maxGuests, far.service().maxDisks = 5, 10
		create := func(id string) { office.create(id, "vm"+id, []byte(id)) }
		remove := func(id string) {
			_, err := far.service().RemoveMirror(w.t.Context(), "office", id)
			far.must(err)
		}
		for _, id := range []string{"100", "101", "102"} {
			create(id)
		}
		far.mirror(office, control.OfferRequest{}, "last=9")
		far.awaitCopies("100", "101", "102")
		far.expectProblem("")

		office.destroy("100")
		office.destroy("101")
		create("103")
		time.Sleep(settled)
		far.expectProblem("mirror-near-limit: mirror office has 4 of at most 5 guests, and 4 of at most 10 disks")
		create("104")
		time.Sleep(settled)
		create("105")
		time.Sleep(settled)
		if g := far.guest("105"); g.Copies > 0 {
			w.t.Fatalf("a guest beyond the maximum is %+v", g)
		}
		far.expectProblem("has removed 2 of them: see trinas mirror status, and delete their copies with trinas mirror remove office --guest NUMBER")
		office.destroy("104")
		time.Sleep(settled)
		for _, id := range []string{"100", "101", "104"} {
			remove(id)
		}
		far.awaitCopies("105")
		far.expectProblem("")

		for i := range 5 {
			office.write(rawDisk("102", 0), 0, []byte{byte(i)})
			far.awaitCopies("102")
		}
		far.expectProblem("8 of at most 10 disks in its copies: at either maximum, guests get no copies: keep fewer copies with trinas mirror set office --keep")
		far.change("office", control.MirrorChange{Keep: new("last=2")})
		time.Sleep(settled)
		far.expectProblem("")
	})
}
