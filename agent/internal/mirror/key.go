package mirror

import (
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica/text"
)

const (
	secretBytes = 32
	tokenPrefix = "mirror-"
	tokenLife   = 24 * time.Hour // somebody may have to travel to the other site
	// keyGrace is how long a replaced key is kept, because another node may still be renewing.
	keyGrace = time.Minute
)

// secret is what the two clusters of a pair share. Both ends' TLS keys are derived from it, and it
// has nothing to do with either cluster's certificate authority.
type secret []byte

// The roles in a connection.
const (
	sourceRole = "source"
	mirrorRole = "mirror"
)

func (s secret) derive(purpose string) []byte {
	key, err := hkdf.Key(sha256.New, s, nil, "trinas mirror "+purpose, ed25519.SeedSize)
	if err != nil {
		panic(err) // only for a length that is too large
	}
	return key
}

// id names the secret in settings, in files and as the TLS server name. It reveals nothing.
func (s secret) id() string { return hex.EncodeToString(s.derive("id")[:16]) }

var errWrongKey = errors.New("the other end does not have the pair's key")

// tlsConfig returns a configuration that proves the role own, and accepts only the role other.
func (s secret) tlsConfig(own, other string) (*tls.Config, error) {
	key, expected := ed25519.NewKeyFromSeed(s.derive(own)), ed25519.NewKeyFromSeed(s.derive(other)).Public().(ed25519.PublicKey)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: s.id(), SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}},
		// Only the key counts, so the two sites' clocks may differ.
		InsecureSkipVerify: true, ClientAuth: tls.RequireAnyClientCert,
		VerifyConnection: func(c tls.ConnectionState) error {
			if len(c.PeerCertificates) == 0 || !expected.Equal(c.PeerCertificates[0].PublicKey) {
				return errWrongKey
			}
			return nil
		},
	}, err
}

func (s secret) token() string { return tokenPrefix + base64.RawURLEncoding.EncodeToString(s) }

func parseToken(token string) (secret, error) {
	rest, found := strings.CutPrefix(strings.TrimSpace(token), tokenPrefix)
	s, err := base64.RawURLEncoding.DecodeString(rest)
	if !found || err != nil || len(s) != secretBytes {
		return nil, errors.New("the token is incomplete, or is not a mirror's: copy the whole line that trinas mirror offer prints")
	}
	return s, nil
}

// storedKey is a file in offerKeysDir or mirrorKeysDir. Keys are in the volume and not in its
// settings, so that a witness never gets them.
type storedKey struct {
	Secret  secret `json:"secret"`
	Members string `json:"members,omitempty"` // of the mirror's cluster, when it created the key
}

func (p pair) writeKey(ctx context.Context, dir string, k storedKey) error {
	return p.Write(ctx, p.path(dir, k.Secret.id()), k)
}

func (p pair) readKey(ctx context.Context, dir, id string) (k storedKey, err error) {
	if err = p.Read(ctx, p.path(dir, id), &k); err == nil && k.Secret.id() != id {
		err = store.ErrNoRecord
	}
	return k, err
}

// mirrorKeys returns the keys that the source may have, the newest first.
func (p pair) mirrorKeys(ctx context.Context) (keys []storedKey, err error) {
	files, err := p.List(ctx, p.path(mirrorKeysDir))
	for _, f := range slices.Backward(files) {
		if k, err := p.readKey(ctx, mirrorKeysDir, f.Name); err == nil {
			keys = append(keys, k)
		} else if !errors.Is(err, store.ErrNoRecord) {
			return nil, err
		}
	}
	if err == nil && len(keys) == 0 {
		err = fmt.Errorf("its key is missing from %s in volume %s: pair it again", p.path(mirrorKeysDir), p.Name)
	}
	return keys, err
}

// pruneKeys removes the other keys, once the one in use and they have been there for keyGrace.
func (p pair) pruneKeys(ctx context.Context, dir, inUse string) error {
	files, err := p.List(ctx, p.path(dir))
	if !slices.ContainsFunc(files, func(f store.File) bool { return f.Name == inUse && f.Age() > keyGrace }) {
		return err
	}
	for _, f := range files {
		if err == nil && f.Name != inUse && f.Age() > keyGrace {
			err = p.Remove(ctx, p.path(dir, f.Name))
		}
	}
	return err
}

// members identifies the set of the cluster's data nodes. A key is renewed when that changes, because
// a removed node still has it.
func (s *Service) members() string {
	var ids []uint64
	for _, n := range s.Node.Known().Nodes {
		if !n.Witness && !n.Joining && !n.Lost {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	sum := sha256.Sum256(fmt.Append(nil, ids))
	return hex.EncodeToString(sum[:8])
}

// validName matches the name of a mirror, which stands in commands such as "restore NAME/100".
var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// nameOr returns a name that the other cluster has sent, if it is valid.
func nameOr(name, otherwise string) string {
	if validName.MatchString(name) {
		return name
	}
	return otherwise
}

// maxTextBytes bounds each text of the other cluster that this one stores or shows.
const maxTextBytes = 240

func clip(s string) string {
	s = text.Line(s[:min(len(s), maxTextBytes)])
	return strings.ToValidUTF8(s[:min(len(s), maxTextBytes)], "")
}
