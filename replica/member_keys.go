package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/transport"
)

// A node has its number and its key for life, and the others know it by that key: each notes it in node.json,
// as told by the node itself, or by another one that knows it. So a certificate only has to say who a node is
// that nobody has met, and the cluster can change its authority while nodes are off. Every node has the
// authority's key (cluster.State), and signs its certificate itself; a witness asks for one. A node that was off for years is let in by
// its key, and knows the others by theirs or by their former certificates. It then gets the log, and signs a
// certificate by the new authority.

const (
	keysLook  = time.Hour   // how often a node looks after its certificate in any case
	keysAgain = time.Minute // the same, after a failure
	maxKeys   = 2 * cluster.MaxNodes
)

// keysLoop keeps this node's certificate and its notes of the others' keys as they should be, and the authority itself. It looks when the cluster's state has
// changed, and when others have told something of themselves.
func (n *Node) keysLoop() {
	tryAfter := time.Duration(0) // by the node's clock
	for {
		look := keysLook
		if err := n.keepKeys(); err != nil {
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
		case <-n.closing:
			return
		}
	}
}

// lookAfterKeys has keysLoop look soon.
func (n *Node) lookAfterKeys() {
	signal(n.keysDue)
}

// keepKeys makes node.json, and what the transport shows and trusts, what the cluster's state and the other nodes' reports say. It has
// changed nothing after an error.
func (n *Node) keepKeys() error {
	select {
	case n.identityLock <- struct{}{}:
		defer func() { <-n.identityLock }()
	case <-n.closing:
		return nil
	}
	own, s, now := n.own.Load(), n.cluster.State(), n.opt.WallClock()
	next := *own
	next.Keys = n.keysKnown(own, &s)
	renew := s.CA != "" && (s.CA != own.CA || n.ownCertificate.facts(own.Cert).ends.Sub(now) < transport.NodeLife/2)
	if renew {
		id, err := n.renewed(own.transport(), &s)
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
		// A start with an older state would go back to the former authority.
		if err := n.saveCluster(); err != nil {
			return err
		}
	}
	if err := next.save(n.opt.Disk); err != nil {
		return err
	}
	if err := n.net.SetIdentity(next.transport()); err != nil {
		return fmt.Errorf("use the node's new certificate: %w", err)
	}
	n.own.Store(&next)
	if renew {
		n.log.Info("this node has a new certificate", "event", "certificate-renewed", "ends", certificateEnds(next.Cert).UTC().Format(time.DateOnly))
	}
	return nil
}

// renewed is this node's identity with a new certificate.
func (n *Node) renewed(own transport.Identity, s *cluster.State) (transport.Identity, error) {
	if n.IsWitness() {
		return n.certified(own, []byte(s.CA))
	}
	return own.Renewed([]byte(s.CA), []byte(s.CAKey), n.opt.WallClock())
}

// reportKeys tells others what this node knows about keys, and the time.
func (n *Node) reportKeys(r *report) {
	own := n.own.Load()
	r.Keys, r.Authority, r.CertificateEnds = own.Keys, n.authority.facts(own.CA).fingerprint, n.ownCertificate.facts(own.Cert).ends
	r.WallClock = n.opt.WallClock().UnixNano()
}

// keysKnown is what this node knows the nodes by. What was noted once stays, of former members too: one that comes back is to hear that it is none.
func (n *Node) keysKnown(own *identity, s *cluster.State) map[uint64]string {
	keys := map[uint64]string{}
	maps.Copy(keys, s.Keys)
	maps.Copy(keys, own.Keys)
	keys[n.id] = n.ownCertificate.facts(own.Cert).key
	peers := n.peers()
	for id := range peers {
		key := keys[id]
		n.peerReports.mu.Lock()
		key = cmp.Or(key, n.peerReports.by[id].Keys[id])
		for _, r := range n.peerReports.by {
			key = cmp.Or(key, r.Keys[id])
		}
		n.peerReports.mu.Unlock()
		if key != "" {
			keys[id] = key
		}
	}
	for _, id := range slices.Sorted(maps.Keys(keys)) {
		if _, peer := peers[id]; len(keys) > maxKeys && !peer && id != n.id {
			delete(keys, id) // who left first
		}
	}
	return keys
}

// certificateCache keeps the facts of the last certificate that it was asked about. Each status and report needs them.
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
		f = &certificateFacts{pem: pem, ends: certificateEnds(pem), fingerprint: transport.Fingerprint([]byte(pem)), key: transport.KeyFingerprint([]byte(pem))}
		c.last.Store(f)
	}
	return f
}
