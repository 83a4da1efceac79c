package keys

import (
	"crypto/x509"
	"encoding/pem"
	"sync/atomic"
	"time"

	"trinas/replica/transport"
)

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
		f = &certificateFacts{pem: pem, ends: Expiry(pem), fingerprint: transport.Fingerprint([]byte(pem)), key: transport.KeyFingerprint([]byte(pem))}
		c.last.Store(f)
	}
	return f
}

// Expiry returns the expiry time of a PEM certificate, or zero if text is not a
// certificate.
func Expiry(text string) time.Time {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return time.Time{}
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return time.Time{}
	}
	return cert.NotAfter
}
