package main

import (
	"testing"
	"time"
)

// Goal: fio's report is read behind its engine's greeting, and a job that has failed or done nothing
// gives no figure.
func TestParseFio(t *testing.T) {
	const write = `{"write": {"total_ios": 500, "runtime": 250, "lat_ns": {"percentile": {"50.000000": 1, "99.000000": 2000000}}}}`
	got, err := parseFio([]byte("fio: connected to NBD server\n"+`{"jobs": [`+write+`]}`), 1)
	if err != nil || got[0].perSecond() != 2000 || got[0].p99 != 2*time.Millisecond {
		t.Errorf("%+v, %v", got, err)
	}
	for _, second := range []string{`{"read": {"total_ios": 0}}`, `{"error": 5, ` + write[1:]} {
		if got, err := parseFio([]byte(`{"jobs": [`+write+`,`+second+`]}`), 2); err == nil {
			t.Errorf("%s gives %+v", second, got)
		}
	}
}
