package mirror

import (
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: a diskless node at the source, which cannot store a new key, keeps no mirror from pairing.
func TestMirror_DisklessSourceNode(t *testing.T) {
	simulate(t, layout{seed: 42, officeNodes: 3, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far := w.office, w.far
		office.write(rawDisk("100", 0), 0, []byte("data"))
		offered := office.offer(control.OfferRequest{})
		office.stops[0]()
		office.FailDisk(1, false)
		office.startService(1)
		// The others do not listen at first, so the mirror begins with the diskless node.
		office.stops[1]()
		office.stops[2]()
		time.Sleep(reportEvery)
		_, err := far.service().AddMirror(w.t.Context(), addRequest(offered, "office", "last=1"))
		far.refused(err, errUnavailable.Error())
		office.startService(2)
		office.startService(3)
		time.Sleep(reportEvery)
		_, err = far.service().AddMirror(w.t.Context(), addRequest(offered, "office", "last=1"))
		far.must(err)
		w.expectCopy("100")
	})
}
