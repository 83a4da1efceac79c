// Package keys maintains the node's certificate and its record of the other nodes' keys.
//
// A node's ID and key never change, and its peers identify it by that key. Each peer records the
// key in node.json, after learning it from the node itself or from another node that knows it. A
// certificate is therefore needed only to identify a node whose key is not known yet, and the
// cluster can change its CA while nodes are down.
//
// Every data node has the CA's key (cluster.State) and signs its own certificate. A witness
// requests its certificate from a data node.
//
// A node that was down for years is accepted by its key. It recognizes its peers by their keys or
// by their former certificates. It then receives the log and signs itself a certificate from the
// new CA.
//
// The package must never replace a recorded key. Floor 3.
package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/transport"
)

// Config holds what a Store needs from the node.
type Config struct {
	*env.Env
	Cluster *catalog.Catalog
	Peers   *peers.Table
	// Use makes the transport present and trust the certificates and keys of an identity.
	Use func(transport.Identity) error
	// Certify returns the identity with a certificate from the CA ca, signed by another node. It is for
	// a node that lacks the CA's key: a witness, or a diskless node.
	Certify func(own transport.Identity, ca []byte) (transport.Identity, error)
	// LeadsCluster reports whether this node leads the cluster group.
	LeadsCluster func() bool
}

// Store is the only writer of node.json while the node runs.
type Store struct {
	Config
	own  atomic.Pointer[datadir.Identity]
	lock chan struct{} // not a mutex, because the disk may block
	due  chan struct{} // wakes Run (capacity 1)

	ownCertificate, authority certificateCache
}

// New returns the store of the identity that was read at the start.
func New(c Config, id datadir.Identity) *Store {
	k := &Store{Config: c, lock: make(chan struct{}, 1), due: make(chan struct{}, 1)}
	k.own.Store(&id)
	return k
}

// Identity returns the current content of node.json. The caller must not modify it.
func (k *Store) Identity() *datadir.Identity { return k.own.Load() }

// Authority returns the fingerprint of the CA that has signed this node's certificate.
func (k *Store) Authority() string { return k.authority.facts(k.own.Load().CA).fingerprint }

// CertificateEnds returns the expiry of this node's certificate.
func (k *Store) CertificateEnds() time.Time { return k.ownCertificate.facts(k.own.Load().Cert).ends }

// Lock keeps the identity from changing until unlock is called. It fails only if ctx ends.
func (k *Store) Lock(ctx context.Context) (unlock func(), err error) {
	select {
	case k.lock <- struct{}{}:
		return func() { <-k.lock }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

const (
	checkEvery = time.Hour   // maximum interval between checks of the certificate
	retryAfter = time.Minute // the same interval after a failure
	maxKeys    = 2 * cluster.MaxNodes
)

// Run keeps this node's certificate, its record of the peers' keys and the CA up to date. It
// runs a check periodically, when the cluster state changes, and when peers send reports.
func (k *Store) Run() {
	tryAfter := time.Duration(0) // a reading of Options.Clock
	for {
		look := checkEvery
		if err := k.update(); err != nil {
			k.Log.Warn("cannot renew this node's certificate, or store the other nodes' keys; retrying", "event", "keys-not-kept", "err", err)
			look = retryAfter
		}
		if now := k.Clock(); now >= tryAfter {
			if err := k.renewInTime(); err != nil {
				k.Log.Debug("cannot renew the cluster's keys in time; retrying", "err", err)
				tryAfter = now + checkEvery
			}
		}
		select {
		case <-k.due:
		case <-time.After(look):
		case <-k.Closing():
			return
		}
	}
}

// Wake wakes Run.
func (k *Store) Wake() {
	env.Signal(k.due)
}

// update updates node.json, and the certificates and keys that the transport presents and trusts,
// to match the cluster state and the peers' reports. After an error the identity in use is
// unchanged.
func (k *Store) update() error {
	unlock, err := k.Lock(k.Context())
	if err != nil {
		return nil // the node closes
	}
	defer unlock()
	own, s, now := k.own.Load(), k.Cluster.State(), k.WallClock()
	next := *own
	next.Keys = k.known(own, &s)
	renew := s.CA != "" && (s.CA != own.CA || k.ownCertificate.facts(own.Cert).ends.Sub(now) < transport.NodeLife/2)
	if renew {
		id, err := k.renewed(own.Transport(), &s)
		if err != nil {
			return err
		}
		next.CA, next.Cert, next.Former = string(id.CA), string(id.Cert), nil
		for _, cert := range id.Former {
			next.Former = append(next.Former, string(cert))
		}
	}
	if !renew && maps.Equal(next.Keys, own.Keys) {
		return nil
	}
	if s.CA != own.CA {
		// Save the cluster state first. A restart with an older state would revert to the previous
		// CA.
		if err := k.Cluster.Save(); err != nil {
			return err
		}
	}
	if err := next.Save(k.Disk); err != nil {
		return err
	}
	if err := k.Use(next.Transport()); err != nil {
		return fmt.Errorf("use the node's new certificate: %w", err)
	}
	k.own.Store(&next)
	if renew {
		k.Log.Info("this node has a new certificate", "event", "certificate-renewed", "ends", Expiry(next.Cert).UTC().Format(time.DateOnly))
	}
	return nil
}

// renewed returns this node's identity with a new certificate.
func (k *Store) renewed(own transport.Identity, s *cluster.State) (transport.Identity, error) {
	if k.RequireData() != nil {
		return k.Certify(own, []byte(s.CA))
	}
	return own.Renewed([]byte(s.CA), []byte(s.CAKey), k.WallClock())
}

// Report adds the known keys, the CA's fingerprint, the expiry of this node's certificate and
// the wall-clock time to a report.
func (k *Store) Report(r *status.Report) {
	own := k.own.Load()
	r.Keys, r.Authority, r.CertificateEnds = own.Keys, k.authority.facts(own.CA).fingerprint, k.ownCertificate.facts(own.Cert).ends
	r.WallClock = k.WallClock().UnixNano()
}

// known returns the key fingerprints of all nodes known to this node. A recorded key is never
// replaced. The keys of former members are kept too, up to maxKeys keys in total, so that a former
// member that returns can be notified of its removal.
func (k *Store) known(own *datadir.Identity, s *cluster.State) map[uint64]string {
	keys := map[uint64]string{}
	maps.Copy(keys, s.Keys)
	maps.Copy(keys, own.Keys)
	keys[k.Self] = k.ownCertificate.facts(own.Cert).key
	members := k.Peers.IDs()
	for _, id := range members {
		key := cmp.Or(keys[id], k.Peers.Key(id))
		if key != "" {
			keys[id] = key
		}
	}
	for _, id := range slices.Sorted(maps.Keys(keys)) {
		if len(keys) > maxKeys && !slices.Contains(members, id) && id != k.Self {
			delete(keys, id) // drop the former members with the lowest IDs first
		}
	}
	return keys
}

// EnableIndirectFormat prepares the data directory for indirect entries. It returns once the directory has
// a format that older versions refuse to open.
func (k *Store) EnableIndirectFormat() error {
	if k.own.Load().Format >= datadir.IndirectEntriesFormat {
		return nil
	}
	return k.change(k.Context(), func(id *datadir.Identity) { id.Format = max(id.Format, datadir.IndirectEntriesFormat) })
}

// SetPools durably replaces the list of the node's named pools.
func (k *Store) SetPools(ctx context.Context, pools []datadir.Pool) error {
	return k.change(ctx, func(id *datadir.Identity) { *id = id.WithPools(pools) })
}

// change saves a changed copy of the identity, and then puts it into effect.
func (k *Store) change(ctx context.Context, edit func(*datadir.Identity)) error {
	unlock, err := k.Lock(ctx)
	if err != nil {
		return group.ErrClosed
	}
	defer unlock()
	next := *k.own.Load()
	edit(&next)
	if err := next.Save(k.Disk); err != nil {
		return err
	}
	k.own.Store(&next)
	return nil
}

// AnswerCertify handles call.Certify, by which a witness gets its certificate:
//
//	| kind 1 | certificate |  ->  certificate for that key from the current CA
func (k *Store) AnswerCertify(from uint64, req, reply []byte) ([]byte, error) {
	s, old := k.Cluster.State(), req[1:]
	if key := k.known(k.own.Load(), &s)[from]; key == "" || key != transport.KeyFingerprint(old) {
		return nil, errors.New("that is not the key that this node has recorded for the caller")
	}
	cert, err := transport.SignAgain([]byte(s.CA), []byte(s.CAKey), old, from, k.own.Load().Transport().Cluster, k.WallClock())
	return append(reply, cert...), err
}
