package transport

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The ALPN protocols distinguish members from joining nodes on the same port.
const (
	peerALPN = "trinas-peer/1"
	joinALPN = "trinas-join/1"
)

// trust is a parsed Identity. It holds the certificates that this node presents, and the CA and
// keys with which it verifies other nodes.
type trust struct {
	cluster ClusterID
	ca      *x509.Certificate
	keys    map[NodeID]string // Identity.Keys
	own     tls.Certificate   // leaf, CA (so that a joining node can compare its fingerprint), and Identity.Former
}

func newTrust(id Identity) (*trust, error) {
	if id.Node == 0 {
		return nil, errors.New("identity: node id is 0")
	}
	ca, err := parseCA(id.CA, id.Cluster)
	if err != nil {
		return nil, fmt.Errorf("identity of node %d: %w", id.Node, err)
	}
	own, err := tls.X509KeyPair(id.Cert, id.Key)
	if err != nil {
		return nil, fmt.Errorf("identity of node %d: certificate and key: %w", id.Node, err)
	}
	t := &trust{cluster: id.Cluster, ca: ca}
	if _, err := t.verify([]*x509.Certificate{own.Leaf}, id.Node); err != nil {
		return nil, fmt.Errorf("identity of node %d: %w", id.Node, err)
	}
	own.Certificate = [][]byte{own.Certificate[0], ca.Raw}
	for _, former := range id.Former {
		der, err := pemBlock(former, "CERTIFICATE")
		if err != nil {
			return nil, fmt.Errorf("identity of node %d: former certificate: %w", id.Node, err)
		}
		own.Certificate = append(own.Certificate, der)
	}
	t.keys, t.own = id.Keys, own
	return t, nil
}

// verify checks the certificates that another node has presented, and returns that node's ID. If
// want is not 0, the node must have that ID.
//
// The TLS handshake has proved that the node has the key of the first certificate. Identity.Keys
// tells which node that key belongs to. For a node that is not listed there, a certificate from the
// CA tells it.
//
// Validity dates are ignored, because the cluster's log defines the membership. A node remains a
// member even if it was off for years, or if its clock was wrong when it joined.
func (t *trust) verify(shown []*x509.Certificate, want NodeID) (NodeID, error) {
	if len(shown) == 0 {
		return 0, errors.New("no certificate shown")
	}
	cluster, node, err := parseNodeURI(shown[0])
	if err != nil {
		return 0, err
	}
	if cluster != t.cluster {
		return 0, fmt.Errorf("certificate is not of this cluster, %s, but of cluster %s", t.cluster, cluster)
	}
	if known := t.keys[node]; known == "" || known != keyFingerprint(shown[0]) {
		if err := t.signed(shown); err != nil {
			return 0, err
		}
		if known != "" {
			return 0, fmt.Errorf("it has a certificate of node %d, and not that node's key: it was created with a copy of the cluster's "+
				"keys; find out whose machine it is, then trinas keys renew", node)
		}
	}
	if want != 0 && node != want {
		return 0, fmt.Errorf("certificate is node %d's, not node %d's: check the node's address", node, want)
	}
	return node, nil
}

// Accepts returns nil if a node with this identity would accept a node with the identity other, and
// the reason otherwise. It is for the simulated networks of tests.
func (id Identity) Accepts(other Identity) error {
	t, err := newTrust(id)
	if err != nil {
		return err
	}
	o, err := newTrust(other)
	if err != nil {
		return err
	}
	shown, err := x509.ParseCertificates(slices.Concat(o.own.Certificate...))
	if err == nil {
		_, err = t.verify(shown, other.Node)
	}
	return err
}

// signed checks that the CA has signed one of the certificates with the same key and URI as the
// first. That need not be the first itself, because a node also presents its former certificates.
func (t *trust) signed(shown []*x509.Certificate) (err error) {
	roots := x509.NewCertPool()
	roots.AddCert(t.ca)
	for i, cert := range shown[:min(len(shown), 2+maxFormer)] {
		if !bytes.Equal(cert.RawSubjectPublicKeyInfo, shown[0].RawSubjectPublicKeyInfo) || len(cert.URIs) != 1 || cert.URIs[0].String() != shown[0].URIs[0].String() {
			continue
		}
		at := cert.NotBefore // a time at which both certificates are valid
		if t.ca.NotBefore.After(at) {
			at = t.ca.NotBefore
		}
		_, wrong := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: at})
		if wrong == nil {
			return nil
		}
		if i == 0 {
			err = fmt.Errorf("certificate is not of this cluster: %w", wrong)
		}
	}
	return err
}

func baseConfig(alpn string) *tls.Config {
	return &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		NextProtos:                  []string{alpn},
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // full-size records from the start, and so fewer records
	}
}

// dialConfig returns a TLS configuration that accepts only the given node.
func (t *trust) dialConfig(node NodeID) *tls.Config {
	config := baseConfig(peerALPN)
	config.Certificates = []tls.Certificate{t.own}
	config.InsecureSkipVerify = true // certificates have no host names; VerifyConnection checks them
	config.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := t.verify(s.PeerCertificates, node)
		return err
	}
	return config
}

// listenConfig returns a TLS configuration that accepts any node of the cluster, and nodes that
// want to join.
func (t *trust) listenConfig() *tls.Config {
	peers := withInstanceALPN(baseConfig(peerALPN))
	peers.Certificates = []tls.Certificate{t.own}
	peers.ClientAuth = tls.RequireAnyClientCert // VerifyConnection checks it
	peers.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := t.verify(s.PeerCertificates, 0)
		return err
	}
	joins := baseConfig(joinALPN)
	joins.Certificates = []tls.Certificate{t.own}

	config := baseConfig(peerALPN)
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		switch {
		case slices.Contains(hello.SupportedProtos, peerALPN):
			return peers, nil
		case slices.Contains(hello.SupportedProtos, joinALPN):
			return joins, nil
		default:
			return nil, fmt.Errorf("neither a node nor a join: protocols %q", hello.SupportedProtos)
		}
	}
	return config
}

// joinConfig returns a TLS configuration that accepts any node whose chain ends in the CA with the
// given fingerprint (hex SHA-256).
func joinConfig(fingerprint string) (*tls.Config, error) {
	want, err := hex.DecodeString(strings.TrimSpace(fingerprint))
	if err != nil || len(want) != sha256.Size {
		return nil, fmt.Errorf("CA fingerprint %q is not 64 hex digits: copy it from the cluster", fingerprint)
	}
	config := baseConfig(joinALPN)
	config.InsecureSkipVerify = true // VerifyConnection checks the fingerprint instead
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol != joinALPN {
			return foreignError("what answers there speaks TLS, but is no trinas agent: use the address that trinas status " +
				"shows on a member")
		}
		return verifyFingerprint(s.PeerCertificates, want)
	}
	return config, nil
}

// foreignError means that the server that answered a join does not belong to the cluster with the
// expected fingerprint.
type foreignError string

func (e foreignError) Error() string { return string(e) }

// verifyFingerprint checks a chain against a CA's fingerprint.
func verifyFingerprint(chain []*x509.Certificate, want []byte) error {
	for _, ca := range chain {
		sum := sha256.Sum256(ca.Raw)
		if !bytes.Equal(sum[:], want) {
			continue
		}
		cluster, _, err := parseNodeURI(chain[0])
		if err != nil {
			return err
		}
		if err := checkCA(ca, cluster); err != nil {
			return err
		}
		_, err = (&trust{cluster: cluster, ca: ca}).verify(chain[:1], 0)
		return err
	}
	return foreignError("the node there is of another cluster than the token, or the cluster's keys were renewed since (its CA has another " +
		"fingerprint): use an address of the token's cluster, or make a token on that node (trinas token)")
}
