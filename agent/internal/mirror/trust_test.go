package mirror

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/volume"
)

// clientWith returns a client of the office that has only one key.
func (w *world) clientWith(key secret) *client {
	c := w.far.service().newClient([]string{w.office.address(1)}, func(context.Context) ([]storedKey, error) { return []storedKey{{Secret: key}}, nil })
	w.t.Cleanup(c.close)
	return c
}

func (s *site) currentKey() secret {
	keys, err := s.pair().mirrorKeys(s.t.Context())
	s.must(err)
	return keys[0].Secret
}

// Goal: nothing listens without an offer. A token pairs once and reads nothing. Strangers get nothing
// and delay no copy. A change of either cluster's nodes renews the key, and a revocation ends it.
func TestMirror_Keys(t *testing.T) {
	simulate(t, layout{seed: 7, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, ctx := w.office, w.far, w.t.Context()
		office.write(rawDisk("100", 0), 0, []byte("secret"))
		if time.Sleep(2 * tickEvery); len(w.listeners) > 0 {
			w.t.Error("a node listens without an offer")
		}
		o := office.offer(control.OfferRequest{})
		token, err := parseToken(o.Token)
		office.must(err)
		time.Sleep(2 * tickEvery)
		far.refused(w.clientWith(token).call(ctx, routeGuests, nothing{}, new(any)), "does not have the pair's key")
		_, err = office.service().AddMirror(ctx, addRequest(o, "", "last=1"))
		office.refused(err, "this cluster's own")
		_, err = far.service().AddMirror(ctx, addRequest(o, "office", "last=1"))
		far.must(err)
		_, err = far.service().AddMirror(ctx, addRequest(o, "again", "last=1"))
		far.refused(err, "mirror office exists already")
		far.refused(w.clientWith(randomBytes(secretBytes)).call(ctx, routeHello, nothing{}, new(any)), "does not accept the key")

		// An eavesdropper knows the key's ID. Others only hold connections.
		config, err := secret(randomBytes(secretBytes)).tlsConfig(mirrorRole, sourceRole)
		far.must(err)
		config.ServerName, config.VerifyConnection = far.currentKey().id(), nil
		raw, err := w.dial(ctx, office.address(1))
		far.must(err)
		conn := tls.Client(raw, config)
		_, _ = conn.Write([]byte("POST /v1/guests HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}")) // the read has the refusal
		if n, err := conn.Read(make([]byte, 100)); n > 0 || err == nil {
			w.t.Error("a stranger got a reply")
		}
		far.awaitCopies("100")
		time.Sleep(defaultEvery - 5*time.Second)
		office.write(rawDisk("100", 0), 0, []byte("more"))
		for range 3 * maxConns {
			_, err := w.dial(ctx, office.address(1))
			far.must(err)
		}
		if g := far.guest("100"); time.Since(g.AsOf) > 10*time.Second || g.Error != "" {
			w.t.Errorf("beside strangers the copy is %+v", g)
		}

		for _, s := range []*site{office, far} {
			old := far.currentKey()
			join, err := s.Node(1).NewToken(ctx, "")
			s.must(err)
			s.Join("node2", join)
			time.Sleep(3 * reportEvery)
			far.refused(w.clientWith(old).call(ctx, routeHello, nothing{}, new(any)), "does not accept the key")
			far.awaitCopies("100")
		}
		time.Sleep(3 * keyGrace)
		for s, dir := range map[*site]string{office: offerKeysDir, far: mirrorKeysDir} {
			if keys, err := s.pair().List(ctx, s.pair().path(dir)); err != nil || len(keys) != 1 {
				w.t.Errorf("%s has %d keys: %v", s.name, len(keys), err)
			}
			if raw, _ := json.Marshal(far.currentKey()); strings.Contains(strings.Join(slices.Collect(maps.Values(s.Node(1).Settings(s.vol))), ""), strings.Trim(string(raw), `"`)) {
				w.t.Errorf("the key is in the settings of %s, which a witness gets", s.name)
			}
		}
		office.offer(control.OfferRequest{}) // keeps the port open
		c := w.clientWith(far.currentKey())
		far.must(c.call(ctx, routeHello, nothing{}, new(any)))
		office.must(office.service().RevokeOffer(ctx, o.ID))
		far.refused(c.call(ctx, routeGuests, nothing{}, new(any)), "does not accept the key")
	})
}

// Goal: a mirror can read only the guests that it was offered, holds few points, and deletes nothing else.
func TestMirror_HostileMirror(t *testing.T) {
	simulate(t, layout{seed: 8, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, ctx := w.office, w.far, w.t.Context()
		office.write(rawDisk("100", 0), 0, []byte("offered"))
		office.write(rawDisk("101", 0), 0, []byte("not offered"))
		office.must(office.Node(1).TakeSnapshot(ctx, "vms", "user", []string{rawDisk("100", 0), rawDisk("101", 0)}))
		far.mirror(office, control.OfferRequest{Guests: []string{"100"}}, "last=1")
		far.awaitCopies("100")
		far.stops[0]()
		c, held := w.clientWith(far.currentKey()), office.points(volume.HoldPrefix, "100")[0].id
		for _, r := range []struct {
			route   string
			request any
			refusal string
		}{
			{routePoint, pointRequest{Point: newPointID("101", time.Now())}, "not offered"},
			{routePoint, pointRequest{Point: "../" + newPointID("100", time.Now())}, "invalid"},
			{routePoint, pointRequest{Point: newPointID("100", time.Now()), Digest: strings.Repeat("x", maxMessageBytes)}, "too large"},
			{routeData, dataRequest{Disk: diskRef{held, rawDisk("101", 0)}}, "no longer holds"},
			{routeData, dataRequest{Disk: diskRef{"", rawDisk("100", 0)}}, "no longer holds"},
			{routeData, dataRequest{Disk: diskRef{held, rawDisk("100", 0)}, Extents: []uint64{1<<64 - 1}}, "out of range"},
			{routeSums, sumsRequest{Disk: diskRef{"user", rawDisk("101", 0)}}, "no longer holds"},
			{routeRelease, releaseRequest{Points: []string{held}}, "not a guest's number"},
			{routeReport, report{Taken: []string{"../../images"}}, "not a guest's number"},
			{"/v1/volumes", nothing{}, "does not know the request"},
		} {
			far.refused(c.call(ctx, r.route, r.request, new(any)), r.refusal)
		}
		far.must(c.call(ctx, routeRelease, releaseRequest{Guest: "100", Points: []string{"user"}}, new(any)))
		far.must(c.call(ctx, routeReport, report{Taken: []string{"101"}}, new(any)))
		office.must(office.service().CheckActivation(ctx, "vms", rawDisk("101", 0)))
		var err error
		for range 2 * maxHolds {
			err = c.call(ctx, routePoint, pointRequest{Point: newPointID("100", time.Now())}, new(any))
		}
		snapshots, _ := office.Node(1).Snapshots(ctx, "vms", "", false)
		snapshots = slices.DeleteFunc(snapshots, func(s replica.Snapshot) bool { return s.Name == "user" })
		if !errors.Is(err, errTooManyHolds) || len(snapshots) != maxHolds {
			w.t.Errorf("the source has %d holds, and says: %v", len(snapshots), err)
		}
		far.startService(1) // an honest mirror releases them
		office.write(rawDisk("100", 0), 0, []byte("changed"))
		w.expectCopy("100")
		if all, _ := office.Node(1).Snapshots(ctx, "vms", "", false); len(all) != 3 {
			w.t.Errorf("the source has the snapshots %+v", all)
		}

		// It can block a guest's next start, but not stop it.
		office.must(office.Node(1).Activate(ctx, "vms", rawDisk("100", 0)))
		far.must(c.call(ctx, routeReport, report{Taken: []string{"100"}}, new(any)))
		office.refused(office.service().CheckActivation(ctx, "vms", rawDisk("100", 0)), "was taken over")
		office.write(rawDisk("100", 0), 0, []byte("running"))
		office.expect(rawDisk("100", 0), []byte("running"))
	})
}

// Goal: whatever a source with the right key sends, the mirror's copies and its site's files stay as
// they are, and the status names the cause.
func TestMirror_HostileSource(t *testing.T) {
	simulate(t, layout{seed: 9, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink}, func(w *world) {
		office, far, disk := w.office, w.far, rawDisk("100", 0)
		office.write(disk, 0, []byte("clean"))
		far.write(rawDisk("200", 0), 0, []byte("the far site's own"))
		far.mirror(office, control.OfferRequest{}, "last=1")
		far.awaitCopies("100")
		clean := far.points(volume.CopyPrefix, "100")[0]
		office.stops[0]()

		type attack struct {
			disk    manifestDisk
			stream  []byte
			refusal string
		}
		var current atomic.Pointer[attack]
		config, err := far.currentKey().tlsConfig(sourceRole, mirrorRole)
		far.must(err)
		l, _ := w.listen(office.address(1))
		hostile := &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			switch a := current.Load(); r.URL.Path {
			case routeGuests:
				reply(rw, http.StatusOK, []offeredGuest{{Guest: "100", Name: "\x1b[2J"}})
			case routePoint:
				reply(rw, http.StatusOK, manifest{Disks: []manifestDisk{a.disk}})
			case routeData:
				_, _ = rw.Write(a.stream)
			default:
				reply(rw, http.StatusOK, nothing{})
			}
		})}
		defer hostile.Close()
		codec, good := newCodec(), manifestDisk{Path: disk, SizeBytes: 2 * mib, Base: &diskRef{clean.id, disk}}
		bomb := codec.encode(frame{next: 2 * mib, ranges: []volume.ChangedRange{{Length: 4096}}, data: make([]byte, 64*mib)})
		huge := binary.LittleEndian.AppendUint32(bomb[:10:10], 1<<31)
		for i, a := range []attack{
			{manifestDisk{Path: "../" + rawDisk("200", 0)}, nil, "plain name"},
			{manifestDisk{Path: "images/100/a.vmdk"}, nil, "raw or qcow2"},
			{manifestDisk{Path: disk, SizeBytes: 1 << 60}, nil, "out of range"},
			{manifestDisk{Path: disk, Base: &diskRef{newPointID("200", time.Now()), disk}}, nil, "was not offered"},
			{good, bomb, "does not fit"},
			{good, huge, "header is out of range"},
			{good, codec.encode(frame{next: mib, ranges: []volume.ChangedRange{{Offset: 4 * mib, Length: 4096, Zero: true}}}), "out of order"},
			{good, codec.encode(frame{next: mib, ranges: []volume.ChangedRange{{Length: 4096}}, data: noise(1, 4096)})[:1000], "incomplete"},
			{good, codec.encode(frame{next: 2 * mib, bad: badRanges{{Length: 2 * mib}}}), "too many bad blocks"},
			{good, nil, "sent no data"},
			{good, nil, "if the cause is a bad block, upgrade trinas at the source"}, // its hello is that of an older version
		} {
			if current.Store(&a); i == 0 {
				go hostile.Serve(tls.NewListener(l, config))
			}
			far.await(a.refusal, 2*time.Minute, func() bool { return strings.Contains(far.guest("100").Error, a.refusal) })
		}
		copies := far.points(volume.CopyPrefix, "")
		if data, _ := far.readSnapshot(clean.disks[0]); len(copies) != 1 || !bytes.Equal(data, []byte("clean")) || far.guest("100").Name != "" {
			w.t.Errorf("the copies are %v, and the clean one holds %q", idsOf(copies), data)
		}
		far.expect(rawDisk("200", 0), []byte("the far site's own"))
	})
}
