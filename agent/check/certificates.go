package check

import (
	"context"
	"fmt"
	"time"
)

// certificateWarning is how long before its end a certificate is worth a warning: it should have been renewed years ago.
const certificateWarning = 60 * 24 * time.Hour

func checkCertificates(_ context.Context, s Subject, _ Host) []Finding {
	var out []Finding
	if s.Member != nil {
		out = append(out, judgeCertificate("this node's", s.Member.CertificateEnds, time.Now()))
	}
	if s.Probe != nil {
		for _, p := range s.Probe.Peers {
			if p.Error == "" {
				out = append(out, judgeCertificate(p.Node+"'s", p.CertificateEnds, time.Now()))
			}
		}
	}
	return out
}

// judgeCertificate: nodes of this version do not look at the date.
func judgeCertificate(whose string, ends, now time.Time) Finding {
	const do = "start the agent there if it is not running; otherwise the event keys-not-kept in trinas events gives the cause"
	date := ends.UTC().Format(time.DateOnly)
	switch left := ends.Sub(now); {
	case left <= 0:
		return certificatesCheck.warning(fmt.Sprintf("%s ended on %s, and was not renewed: nodes of older versions refuse it", whose, date), do)
	case left < certificateWarning:
		return certificatesCheck.warning(fmt.Sprintf("%s ends on %s, and was not renewed", whose, date), do)
	}
	return certificatesCheck.ok("%s is valid until %s, and is renewed automatically before then", whose, date)
}
