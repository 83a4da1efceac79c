package transport

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// ClusterID identifies a cluster permanently. It is chosen at random when the cluster is created.
type ClusterID [16]byte

func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// Identity holds a node's own credentials, and the data with which it authenticates other nodes.
// CA, Cert, Key and Former are PEM-encoded.
type Identity struct {
	Cluster ClusterID
	Node    NodeID
	CA      []byte // signs the certificates of nodes that are not in Keys
	Cert    []byte
	Key     []byte // the private key, which never changes

	// Keys holds the fingerprints of the nodes' keys (KeyFingerprint). A node that is listed here
	// is authenticated by its key alone, regardless of the signer of its certificate.
	Keys map[NodeID]string
	// Former holds this node's certificates from earlier CAs, for nodes that do not know the new CA
	// yet.
	Former [][]byte
}

// The validity periods of certificates. Only older releases check them; this one does not (see
// trust.go).
const (
	CALife   = 30 * year
	NodeLife = 10 * year

	year = 365 * 24 * time.Hour

	uriScheme = "trinas"
)

// validFrom is the start of every certificate's validity. It is early enough for a node whose clock
// is far behind.
var validFrom = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

// NewCA creates a cluster's certificate authority (ECDSA P-256). Anyone who has keyPEM can add
// nodes.
func NewCA(cluster ClusterID, name string, now time.Time) (certPEM, keyPEM []byte, err error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, nil, fmt.Errorf("make the cluster's CA: %w", err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name, Organization: []string{uriScheme}},
		URIs:                  []*url.URL{{Scheme: uriScheme, Host: cluster.String(), Path: "/ca"}},
		NotBefore:             validFrom,
		NotAfter:              now.Add(CALife),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	certPEM, err = sign(template, template, &key.PublicKey, key)
	if err != nil {
		return nil, nil, fmt.Errorf("make the cluster's CA: %w", err)
	}
	return certPEM, keyPEM, nil
}

// NewKey creates a node's key, and the certificate request for SignNode. The key stays on the node.
func NewKey() (keyPEM, csrPEM []byte, err error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return nil, nil, fmt.Errorf("make the node's key: %w", err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, nil, fmt.Errorf("make the node's certificate request: %w", err)
	}
	return keyPEM, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}), nil
}

// SignNode issues a node's certificate. It takes only the public key from the request, so that a
// node cannot choose its own identity.
func SignNode(caCert, caKey, csrPEM []byte, node NodeID, cluster ClusterID, now time.Time) ([]byte, error) {
	der, err := pemBlock(csrPEM, "CERTIFICATE REQUEST")
	if err != nil {
		return nil, fmt.Errorf("certificate request of node %d: %w", node, err)
	}
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("certificate request of node %d: %w", node, err)
	}
	if err := request.CheckSignature(); err != nil {
		return nil, fmt.Errorf("certificate request of node %d: %w", node, err)
	}
	return signKey(caCert, caKey, request.PublicKey, node, cluster, now)
}

// Renewed returns the identity with a new certificate for the same key, issued by the given CA.
func (id Identity) Renewed(caCert, caKey []byte, now time.Time) (Identity, error) {
	cert, err := SignAgain(caCert, caKey, id.Cert, id.Node, id.Cluster, now)
	if err != nil {
		return id, err
	}
	return id.With(caCert, cert)
}

// SignAgain issues a new certificate for the public key in certPEM.
func SignAgain(caCert, caKey, certPEM []byte, node NodeID, cluster ClusterID, now time.Time) ([]byte, error) {
	der, err := pemBlock(certPEM, "CERTIFICATE")
	if err != nil {
		return nil, fmt.Errorf("certificate of node %d: %w", node, err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("certificate of node %d: %w", node, err)
	}
	return signKey(caCert, caKey, cert.PublicKey, node, cluster, now)
}

// With returns the identity with a new certificate and the CA that issued it. If the CA changes,
// the previous certificate moves to Former.
func (id Identity) With(caCert, cert []byte) (Identity, error) {
	if !bytes.Equal(caCert, id.CA) {
		former := append([][]byte{id.Cert}, id.Former...)
		id.Former = former[:min(len(former), maxFormer)]
	}
	id.CA, id.Cert = caCert, cert
	return id, id.Validate()
}

// maxFormer limits the length of Identity.Former, because every handshake sends all of these
// certificates.
const maxFormer = 4

func signKey(caCert, caKey []byte, key any, node NodeID, cluster ClusterID, now time.Time) ([]byte, error) {
	if node == 0 {
		return nil, errors.New("sign a node's certificate: node id is 0")
	}
	ca, err := parseCA(caCert, cluster)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(caCert, caKey)
	if err != nil {
		return nil, fmt.Errorf("CA certificate and key: %w", err)
	}
	public, ok := key.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil, fmt.Errorf("sign the certificate of node %d: its key is not ECDSA P-256", node)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{
			CommonName:   fmt.Sprintf("node %d", node),
			Organization: []string{uriScheme},
		},
		URIs:                  []*url.URL{nodeURI(cluster, node)},
		NotBefore:             validFrom,
		NotAfter:              now.Add(NodeLife),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	cert, err := sign(template, ca, public, pair.PrivateKey)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of node %d: %w", node, err)
	}
	return cert, nil
}

// Fingerprint returns the hex SHA-256 of a CA certificate. A joining node uses it to authenticate
// the cluster. The result is empty if caPEM holds no certificate.
func Fingerprint(caPEM []byte) string {
	der, err := pemBlock(caPEM, "CERTIFICATE")
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// KeyFingerprint returns the hex SHA-256 of the public key in a PEM certificate, which identifies a
// node. The result is empty if certPEM holds no certificate.
func KeyFingerprint(certPEM []byte) string {
	der, err := pemBlock(certPEM, "CERTIFICATE")
	if err != nil {
		return ""
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return ""
	}
	return keyFingerprint(cert)
}

func keyFingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// Validate checks that the key, the certificate, the CA and the IDs match each other.
func (id Identity) Validate() error {
	_, err := newTrust(id)
	return err
}

func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func sign(template, parent *x509.Certificate, public, signer any) ([]byte, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, signer)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

func parseCA(caPEM []byte, cluster ClusterID) (*x509.Certificate, error) {
	der, err := pemBlock(caPEM, "CERTIFICATE")
	if err != nil {
		return nil, fmt.Errorf("CA certificate: %w", err)
	}
	ca, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("CA certificate: %w", err)
	}
	return ca, checkCA(ca, cluster)
}

func checkCA(ca *x509.Certificate, cluster ClusterID) error {
	if !ca.IsCA {
		return errors.New("CA certificate: it is not a CA's")
	}
	if len(ca.URIs) != 1 || ca.URIs[0].Host != cluster.String() {
		return fmt.Errorf("CA certificate: it is not the CA of cluster %s", cluster)
	}
	return nil
}

func pemBlock(text []byte, kind string) ([]byte, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("no PEM block %q in it", kind)
	}
	return block.Bytes, nil
}

// nodeURI is the name in a node's certificate: trinas://<cluster id, hex>/node/<id, decimal>.
func nodeURI(cluster ClusterID, node NodeID) *url.URL {
	return &url.URL{
		Scheme: uriScheme,
		Host:   cluster.String(),
		Path:   "/node/" + strconv.FormatUint(node, 10),
	}
}

// parseNodeURI returns the IDs in a certificate's URI. It accepts only the exact form that nodeURI
// produces.
func parseNodeURI(cert *x509.Certificate) (cluster ClusterID, node NodeID, err error) {
	if len(cert.URIs) != 1 {
		return cluster, 0, errors.New("certificate names no trinas node")
	}
	uri := cert.URIs[0]
	id, isNode := strings.CutPrefix(uri.Path, "/node/")
	raw, hexErr := hex.DecodeString(uri.Host)
	node, numErr := strconv.ParseUint(id, 10, 64)
	if !isNode || hexErr != nil || len(raw) != len(cluster) || numErr != nil || node == 0 {
		return cluster, 0, fmt.Errorf("certificate names no trinas node but %q", uri)
	}
	copy(cluster[:], raw)
	if uri.String() != nodeURI(cluster, node).String() {
		return cluster, 0, fmt.Errorf("certificate names no trinas node but %q", uri)
	}
	return cluster, node, nil
}
