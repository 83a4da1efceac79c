package main

import (
	"slices"
	"testing"
	"time"
)

// Goal: fio's report is read behind its engine's greeting, and a job that has failed or done nothing
// gives no figure.
func TestParseFio(t *testing.T) {
	const write = `{"write": {"total_ios": 500, "runtime": 250, "lat_ns": {"mean": 1500.25, "percentile": {"50.000000": 1, "99.000000": 2000000}}}}`
	got, err := parseFio([]byte("fio: connected to NBD server\n"+`{"jobs": [`+write+`]}`), 1)
	if err != nil || got[0].perSecond() != 2000 || got[0].p99 != 2*time.Millisecond || got[0].mean != 1500 {
		t.Errorf("%+v, %v", got, err)
	}
	for _, second := range []string{`{"read": {"total_ios": 0}}`, `{"error": 5, ` + write[1:]} {
		if got, err := parseFio([]byte(`{"jobs": [`+write+`,`+second+`]}`), 2); err == nil {
			t.Errorf("%s gives %+v", second, got)
		}
	}
}

// Goal: a second in which nothing completed counts as 0, although fio logs no line for it.
func TestRequestsBySecond(t *testing.T) {
	got := requestsBySecond("1000, 70, 1, 0, 0\n2001, 90, 1, 0, 0\n3999, 80, 1, 0, 0\n5000, 3, 1, 0, 0\n", 5)
	if want := []float64{70, 90, 0, 80}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
