package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
	"trinas/replica/transport"
)

// This file maintains the node's certificate and its record of the other nodes' keys.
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

const (
	keysLook  = time.Hour   // maximum interval between checks of the certificate
	keysAgain = time.Minute // the same interval after a failure
	maxKeys   = 2 * cluster.MaxNodes
)

// keysLoop keeps this node's certificate, its record of the peers' keys and the CA up to date. It
// runs a check periodically, when the cluster state changes, and when peers send reports.
func (n *Node) keysLoop() {
	tryAfter := time.Duration(0) // a reading of Options.Clock
	for {
		look := keysLook
		if err := n.updateIdentity(); err != nil {
			n.log.Warn("cannot renew this node's certificate, or store the other nodes' keys; retrying", "event", "keys-not-kept", "err", err)
			look = keysAgain
		}
		if now := n.opt.Clock(); now >= tryAfter {
			if err := n.renewInTime(); err != nil {
				n.log.Debug("cannot renew the cluster's keys in time; retrying", "err", err)
				tryAfter = now + keysLook
			}
		}
		select {
		case <-n.keysDue:
		case <-time.After(look):
		case <-n.env.Closing():
			return
		}
	}
}

// lookAfterKeys wakes keysLoop.
func (n *Node) lookAfterKeys() {
	env.Signal(n.keysDue)
}

// updateIdentity updates node.json, and the certificates and keys that the transport presents and trusts,
// to match the cluster state and the peers' reports. After an error the identity in use is
// unchanged.
func (n *Node) updateIdentity() error {
	select {
	case n.identityLock <- struct{}{}:
		defer func() { <-n.identityLock }()
	case <-n.env.Closing():
		return nil
	}
	own, s, now := n.own.Load(), n.cluster.State(), n.opt.WallClock()
	next := *own
	next.Keys = n.keysKnown(own, &s)
	renew := s.CA != "" && (s.CA != own.CA || n.ownCertificate.facts(own.Cert).ends.Sub(now) < transport.NodeLife/2)
	if renew {
		id, err := n.renewed(own.Transport(), &s)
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
		if err := n.cluster.Save(); err != nil {
			return err
		}
	}
	if err := next.Save(n.opt.Disk); err != nil {
		return err
	}
	if err := n.net.SetIdentity(next.Transport()); err != nil {
		return fmt.Errorf("use the node's new certificate: %w", err)
	}
	n.own.Store(&next)
	if renew {
		n.log.Info("this node has a new certificate", "event", "certificate-renewed", "ends", certificateExpiry(next.Cert).UTC().Format(time.DateOnly))
	}
	return nil
}

// renewed returns this node's identity with a new certificate.
func (n *Node) renewed(own transport.Identity, s *cluster.State) (transport.Identity, error) {
	if n.IsWitness() {
		return n.certified(own, []byte(s.CA))
	}
	return own.Renewed([]byte(s.CA), []byte(s.CAKey), n.opt.WallClock())
}

// reportKeys adds the known keys, the CA's fingerprint, the expiry of this node's certificate and
// the wall-clock time to a report.
func (n *Node) reportKeys(r *status.Report) {
	own := n.own.Load()
	r.Keys, r.Authority, r.CertificateEnds = own.Keys, n.authority.facts(own.CA).fingerprint, n.ownCertificate.facts(own.Cert).ends
	r.WallClock = n.opt.WallClock().UnixNano()
}

// keysKnown returns the key fingerprints of all nodes known to this node. A recorded key is never
// replaced. The keys of former members are kept too, up to maxKeys keys in total, so that a former
// member that returns can be notified of its removal.
func (n *Node) keysKnown(own *datadir.Identity, s *cluster.State) map[uint64]string {
	keys := map[uint64]string{}
	maps.Copy(keys, s.Keys)
	maps.Copy(keys, own.Keys)
	keys[n.id] = n.ownCertificate.facts(own.Cert).key
	members := n.peers.IDs()
	for _, id := range members {
		key := cmp.Or(keys[id], n.peers.Key(id))
		if key != "" {
			keys[id] = key
		}
	}
	for _, id := range slices.Sorted(maps.Keys(keys)) {
		if len(keys) > maxKeys && !slices.Contains(members, id) && id != n.id {
			delete(keys, id) // drop the former members with the lowest IDs first
		}
	}
	return keys
}

// certificateCache caches the parsed fields of the most recently requested certificate, because
// every status and report needs them.
type certificateCache struct {
	last atomic.Pointer[certificateFacts]
}

type certificateFacts struct {
	pem              string
	ends             time.Time
	fingerprint, key string
}

func (c *certificateCache) facts(pem string) *certificateFacts {
	f := c.last.Load()
	if f == nil || f.pem != pem {
		f = &certificateFacts{pem: pem, ends: certificateExpiry(pem), fingerprint: transport.Fingerprint([]byte(pem)), key: transport.KeyFingerprint([]byte(pem))}
		c.last.Store(f)
	}
	return f
}
