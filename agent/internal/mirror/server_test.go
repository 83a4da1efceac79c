package mirror

import (
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: connections that accept no more bytes do not delay the stop of an agent.
func TestServer_StopsWithStalledConnections(t *testing.T) {
	simulate(t, layout{seed: 14, officeNodes: 1, farNodes: 1, bytesPerSecond: mib}, func(w *world) {
		w.office.write(rawDisk("100", 0), 0, noise(1, 4096))
		w.far.mirror(w.office, control.OfferRequest{}, "last=4")
		w.expectCopy("100")
		time.Sleep(time.Second) // until the connections are idle
		w.stall()
		time.Sleep(time.Millisecond)
		began := time.Now()
		if w.office.stops[0](); time.Since(began) > time.Second {
			w.t.Errorf("the stop took %s", time.Since(began))
		}
	})
}
