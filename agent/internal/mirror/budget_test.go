package mirror

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
)

// Goal: a mirror stops before a larger volume on the same disk has to delete its trash.
func TestMirror_LargerNeighbour(t *testing.T) {
	simulate(t, layout{seed: 30, officeNodes: 1, farNodes: 1, bytesPerSecond: 4 * mib}, func(w *world) {
		far, ctx := w.far, w.t.Context()
		mirrored := far.vol
		far.vol = far.Volume("own")
		far.must(far.Node(1).SetTrash(ctx, "own", time.Hour))
		far.write(rawDisk("200", 0), 0, noise(1, 100*mib))
		far.write(rawDisk("201", 0), 0, []byte("in the trash"))
		far.remove(rawDisk("201", 0))
		own := far.vol
		far.vol = mirrored
		time.Sleep(time.Minute)
		far.LimitFreeSpace(1, 64*mib)

		w.office.write(rawDisk("100", 0), 0, noise(2, 48*mib))
		req := addRequest(w.office.offer(control.OfferRequest{}), "office", "last=1")
		req.Volume = "vms"
		_, err := far.service().AddMirror(ctx, req)
		far.must(err)
		time.Sleep(2 * time.Minute)
		trash, err := far.Node(1).SnapshotsNamed(ctx, own, volume.TrashPrefix)
		if g := far.guest("100"); err != nil || len(trash) != 1 || !strings.Contains(g.Error, "volume own has at most 16 % free") {
			w.t.Errorf("the neighbour's trash has %d disks (%v), and the guest is %+v", len(trash), err, g)
		}
	})
}

// Goal: a source cannot use up the site's files or its memory for tables, and so cannot block a takeover.
func TestMirror_FilesAndTables(t *testing.T) {
	simulate(t, layout{seed: 31, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far := w.office, w.far
		office.write(rawDisk("100", 0), 0, []byte("shop"))
		far.service().maxDisks = 3
		far.mirror(office, control.OfferRequest{}, "last=9")
		far.awaitCopies("100")
		refusal := func(words string) {
			w.t.Helper()
			far.await(words, 5*time.Minute, func() bool {
				office.write(rawDisk("100", 0), 0, []byte(time.Now().String()))
				return strings.Contains(far.guest("100").Error, words)
			})
		}
		refusal("3 disks in all, which is the maximum")
		far.stops[0]()
		far.tableBytes = far.Node(1).TableMemory() * 100 / (tablePercent + 1)
		far.startService(1)
		refusal("takes over 70 %")
		if state := far.job(far.service().HandOver, "office", "100"); state.Guests[0].Error != "" {
			w.t.Fatalf("the handover: %+v", state)
		}
		far.mustRestore(control.RestoreRequest{Guest: "100"})
		far.expect(rawDisk("100", 0), office.read(rawDisk("100", 0)))
	})
}

// Goal: --seed uses only a disk that was put there for it. What is fetched would tell the source the
// content of any other.
func TestMirror_SeedIsNoOwnDisk(t *testing.T) {
	simulate(t, singleNodes(32), func(w *world) {
		office, far, ctx := w.office, w.far, w.t.Context()
		twins := func(id, farName string) {
			office.create(id, "shop", noise(uint64(id[2]), mib))
			far.create(id, farName, noise(uint64(id[2]), mib))
		}
		twins("100", "shop")
		twins("101", "payroll")
		twins("102", "shop")
		far.must(far.Node(1).Activate(ctx, "vms", rawDisk("102", 0)))
		req := addRequest(office.offer(control.OfferRequest{}), "office", "last=1")
		req.Seed = true
		w.expectTraffic("a seed, another guest and a running one", 2*mib, 2*mib+128<<10, func() {
			_, err := far.service().AddMirror(ctx, req)
			far.must(err)
			far.awaitCopies("100", "101", "102")
		})
		w.expectTraffic("a later guest", mib, mib+128<<10, func() {
			twins("103", "shop")
			far.awaitCopies("103")
		})
	})
}

// Goal: if only the release of an older hold fails, only that is repeated.
// Method: a relay with the pair's key passes on all requests but the releases.
func TestMirror_FailingRelease(t *testing.T) {
	simulate(t, layout{seed: 33, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far := w.office, w.far
		office.write(rawDisk("100", 0), 0, []byte("shop"))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.awaitCopies("100")
		var repaired atomic.Bool
		config, err := far.currentKey().tlsConfig(sourceRole, mirrorRole)
		far.must(err)
		l, _ := w.listen("relay:7374")
		source := w.clientWith(far.currentKey())
		relay := &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path == routeRelease && !repaired.Load() {
				reply(rw, http.StatusConflict, refusal{"no"})
			} else if err := pass(r.Context(), source, rw, r); err != nil {
				reply(rw, http.StatusConflict, refusal{err.Error()})
			}
		})}
		defer relay.Close()
		go relay.Serve(tls.NewListener(l, config))
		far.change("office", control.MirrorChange{Addresses: []string{"relay:7374"}, EverySec: new(int64(3600))})
		for range 20 {
			office.write(rawDisk("100", 0), 0, []byte(time.Now().String()))
			time.Sleep(retryAfter)
		}
		if copies, holds := far.points(volume.CopyPrefix, ""), office.points(volume.HoldPrefix, ""); len(copies) != 2 || len(holds) != 2 {
			w.t.Errorf("there are the copies %v and the holds %v", idsOf(copies), idsOf(holds))
		}
		repaired.Store(true)
		time.Sleep(2 * retryAfter)
		if holds := office.points(volume.HoldPrefix, ""); len(holds) != 1 {
			w.t.Errorf("the source still holds %v", idsOf(holds))
		}
	})
}

func pass(ctx context.Context, to *client, w http.ResponseWriter, r *http.Request) error {
	request, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	body, err := to.post(ctx, to.addresses[0], r.URL.Path, request)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(w, body)
	return err
}
