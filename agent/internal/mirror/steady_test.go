package mirror

import (
	"cmp"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Goal: with the default interval and retention, a copy stays under a minute old and no disk lies in
// more than 48 layers, while guests keep writing. MIRROR_TIME=24h runs a whole day of virtual time.
func TestMirror_Steady(t *testing.T) {
	need.LongRun(t)
	length, err := time.ParseDuration(cmp.Or(os.Getenv("MIRROR_TIME"), "10m"))
	if err != nil {
		t.Fatalf("MIRROR_TIME: %v", err)
	}
	simulate(t, layout{seed: 13, officeNodes: 1, farNodes: 1, bytesPerSecond: 100e6 / 8}, func(w *world) {
		const size = 4 * mib
		guests, random := []string{"100", "101"}, rand.New(rand.NewPCG(13, 0))
		for i, id := range guests {
			w.office.write(rawDisk(id, 0), 0, noise(uint64(i), size))
		}
		_, err := w.far.service().AddMirror(w.t.Context(), addRequest(w.office.offer(control.OfferRequest{}), "office", defaultKeep))
		w.far.must(err)
		for _, id := range guests {
			w.expectCopy(id)
		}
		var oldest time.Duration
		layers := 0
		for began := time.Now(); time.Since(began) < length; time.Sleep(2 * time.Second) {
			for _, id := range guests {
				w.office.write(rawDisk(id, 0), random.IntN(size/4096)*4096, noise(random.Uint64(), 4096))
				oldest = max(oldest, time.Since(w.far.guest(id).AsOf))
			}
			layers = max(layers, w.office.mostLayers(volume.HoldPrefix), w.far.mostLayers(volume.CopyPrefix))
		}
		w.t.Logf("in %s the oldest copy was %s old, and a disk lay in at most %d layers", length, oldest.Round(time.Second), layers)
		if oldest >= time.Minute || layers < 2 || layers > 48 {
			w.t.Error("want under a minute, and 2 to 48 layers")
		}
		for _, id := range guests {
			w.expectCopy(id)
		}
	})
}

func (s *site) mostLayers(prefix string) (most int) {
	for _, p := range s.points(prefix, "") {
		for _, d := range p.disks {
			most = max(most, d.Layers)
		}
	}
	return most
}
