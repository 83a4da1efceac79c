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

// ALPN protocols: they tell members from nodes that ask to become one, on one port.
const (
	peerALPN = "trinas-peer/1"
	joinALPN = "trinas-join/1"
)

// trust is an Identity made ready: what the node shows, and how it checks what others show.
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

// verify checks the certificates that another node has shown, and returns which node that is. want 0: any.
//
// The handshake has proved that it has the key of the first. Whose key that is says Identity.Keys, or a certificate for it by the CA.
// Dates say nothing: who is a member is what the cluster's log says, and a node that was off for years, or whose
// clock was wrong when it joined, is still one.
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

// Accepts says why a node with this identity does not let in one that shows what other does; nil: it does. For networks that
// stand in for this one in tests.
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

// signed looks for a certificate by the CA that says of the first one's key what that says: a node shows its former ones too.
func (t *trust) signed(shown []*x509.Certificate) (err error) {
	roots := x509.NewCertPool()
	roots.AddCert(t.ca)
	for i, cert := range shown[:min(len(shown), 2+maxFormer)] {
		if !bytes.Equal(cert.RawSubjectPublicKeyInfo, shown[0].RawSubjectPublicKeyInfo) || len(cert.URIs) != 1 || cert.URIs[0].String() != shown[0].URIs[0].String() {
			continue
		}
		at := cert.NotBefore // a time inside of both lives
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
		DynamicRecordSizingDisabled: true, // whole records from the first byte: fewer of them
	}
}

// dialConfig expects one node.
func (t *trust) dialConfig(node NodeID) *tls.Config {
	config := baseConfig(peerALPN)
	config.Certificates = []tls.Certificate{t.own}
	config.InsecureSkipVerify = true // names are no host names: VerifyConnection checks them
	config.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := t.verify(s.PeerCertificates, node)
		return err
	}
	return config
}

// listenConfig expects any node of the cluster, or one that asks to join.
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

// joinConfig expects any node whose chain ends in the CA with the fingerprint (hex SHA-256).
func joinConfig(fingerprint string) (*tls.Config, error) {
	want, err := hex.DecodeString(strings.TrimSpace(fingerprint))
	if err != nil || len(want) != sha256.Size {
		return nil, fmt.Errorf("CA fingerprint %q is not 64 hex digits: copy it from the cluster", fingerprint)
	}
	config := baseConfig(joinALPN)
	config.InsecureSkipVerify = true // the fingerprint says whom to trust: VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if s.NegotiatedProtocol != joinALPN {
			return foreignError("what answers there speaks TLS, but is no trinas agent: use the address that trinas status " +
				"shows on a member")
		}
		return verifyFingerprint(s.PeerCertificates, want)
	}
	return config, nil
}

// foreignError: what answered a join is not of the cluster that the fingerprint names.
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
