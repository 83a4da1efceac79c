package transport

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"slices"
	"testing"
	"time"
)

// redated returns an identity whose certificates have the given validity period. It imitates
// certificates that the first release created with a wrong clock, or long ago.
func (a *authority) redated(node NodeID, from, to time.Time) Identity {
	a.tb.Helper()
	id := a.identity(node)
	pair, err := tls.X509KeyPair(a.cert, a.key)
	if err != nil {
		a.tb.Fatal(err)
	}
	own, err := tls.X509KeyPair(id.Cert, id.Key)
	if err != nil {
		a.tb.Fatal(err)
	}
	resign := func(cert *x509.Certificate) []byte {
		parent := *pair.Leaf
		cert.NotBefore, cert.NotAfter = from, to
		der, err := x509.CreateCertificate(rand.Reader, cert, &parent, cert.PublicKey, pair.PrivateKey)
		if err != nil {
			a.tb.Fatal(err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	id.Cert, id.CA = resign(own.Leaf), resign(pair.Leaf)
	return id
}

// Goal: members connect, and a new node joins, regardless of the validity dates of their
// certificates. A certificate may have been created with a wrong clock, or its node may have been
// off for years.
func TestTrust_AnyDate(t *testing.T) {
	now := time.Now()
	for name, from := range map[string]time.Time{"not yet": now.AddDate(0, 0, 29), "no more": now.AddDate(-40, 0, 0)} {
		t.Run(name, func(t *testing.T) {
			ca := newAuthority(t, 1)
			old := ca.redated(1, from, from.AddDate(30, 0, 0))
			one := startNode(t, old, func(o *Options) {
				o.Join = func(_ context.Context, _ net.Addr, request []byte) ([]byte, error) { return request, nil }
			})
			two := startNode(t, ca.identity(2))
			one.SetPeers(map[NodeID]string{2: two.addr()})
			two.SetPeers(map[NodeID]string{1: one.addr()})
			one.seen.awaitEvents(t, "up 2")
			two.seen.awaitEvents(t, "up 1")
			if got, err := RequestJoin(t.Context(), one.addr(), Fingerprint(old.CA), []byte("me")); err != nil || string(got) != "me" {
				t.Errorf("join: %q, %v", got, err)
			}
		})
	}
}

// Goal: certificates are valid for releases that check dates. Their validity starts in 2000, and
// ends years after they were issued.
func TestIdentity_Dates(t *testing.T) {
	now := time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC)
	ca := newAuthority(t, 1)
	id, err := ca.identity(1).Renewed(ca.cert, ca.key, now)
	if err != nil {
		t.Fatal(err)
	}
	own, err := tls.X509KeyPair(id.Cert, id.Key)
	if err != nil {
		t.Fatal(err)
	}
	if own.Leaf.NotBefore.Year() != 2000 || own.Leaf.NotAfter.Year() != 2049 || len(id.Former) != 0 {
		t.Errorf("from %s to %s, %d former ones", own.Leaf.NotBefore, own.Leaf.NotAfter, len(id.Former))
	}
}

// renewal is a cluster of nodes 1 and 2 whose authority is renewed.
type renewal struct {
	t        *testing.T
	old, new *authority
	before   [3]Identity // by node, from 1 on
	after    [3]Identity
}

func newRenewal(t *testing.T) *renewal {
	r := &renewal{t: t, old: newAuthority(t, 1), new: newAuthority(t, 1)}
	keys := map[NodeID]string{}
	for node := range r.before {
		if node > 0 {
			r.before[node] = r.old.identity(NodeID(node))
			keys[NodeID(node)] = KeyFingerprint(r.before[node].Cert)
		}
	}
	for node := range r.after {
		if node > 0 {
			id := r.before[node]
			id.Keys = keys
			var err error
			if r.after[node], err = id.Renewed(r.new.cert, r.new.key, time.Now()); err != nil {
				t.Fatal(err)
			}
		}
	}
	return r
}

// Goal: renewing the CA breaks no connection between members, whichever switches first. A node that
// does not know of the renewal still connects, in both directions.
func TestTransport_AuthorityRenewed(t *testing.T) {
	r := newRenewal(t)
	one, two := startNode(t, r.before[1]), startNode(t, r.before[2])
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	two.seen.awaitEvents(t, "up 1")
	if err := one.SetIdentity(r.after[1]); err != nil {
		t.Fatal(err)
	}
	two.Close()
	one.seen.awaitEvents(t, "up 2", "down 2 refused")
	again := startNode(t, r.before[2], func(o *Options) { o.Listen = two.addr() })
	again.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2", "down 2 refused", "up 2")
	again.seen.awaitEvents(t, "up 1")
	if err := again.SetIdentity(r.after[2]); err != nil {
		t.Fatal(err)
	}
	if _, err := again.Call(t.Context(), 1, []byte("x")); err != nil {
		t.Errorf("call after the renewal: %v", err)
	}
	one.seen.awaitEvents(t, "up 2", "down 2 refused", "up 2")
	if err := one.SetIdentity(r.after[2]); err == nil {
		t.Error("another node's identity was taken")
	}
}

// Goal: a copy of the old CA's key is useless after a renewal. A copy of the current CA's key
// cannot impersonate a member whose key is known. Method: an impostor connects before the member's
// key is known, and then tries again.
func TestTransport_Impostor(t *testing.T) {
	r := newRenewal(t)
	one := startNode(t, r.before[1])
	impostor := startNode(t, r.old.identity(2))
	one.SetPeers(map[NodeID]string{2: impostor.addr()})
	impostor.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2") // accepted, because the member's key is not known yet
	known := r.before[1]
	known.Keys = r.after[1].Keys
	for _, tt := range []struct {
		identity Identity
		say      string
	}{{known, "a copy of the cluster's keys"}, {r.after[1], "not of this cluster"}} {
		one.seen.set(func(r *recorder) { r.logged.Reset() })
		if err := one.SetIdentity(tt.identity); err != nil {
			t.Fatal(err)
		}
		one.seen.await(t, "its loss", func() bool { return slices.Contains(one.seen.events, "down 2") && !one.Connected(2) })
		one.seen.awaitLog(t, tt.say)
		one.seen.awaitLog(t, "closed a connection")
	}
	if one.Connected(2) {
		t.Error("it is connected again")
	}
}
