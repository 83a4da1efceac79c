package control

import (
	"net/http/httptest"
	"testing"
)

// Goal: commands that hang do not use up the places of a report's requests.
func TestReport_RequestClass(t *testing.T) {
	for _, c := range []struct {
		method, path string
		want         requestClass
	}{
		{"GET", "/v1/report", statusClass},
		{"POST", "/v1/nodes/n2/ask/report", statusClass},
		{"POST", "/v1/nodes/n2/ask/rebuild", commandClass},
	} {
		if got := classOf(httptest.NewRequest(c.method, c.path, nil)); got != c.want {
			t.Errorf("%s %s: class %d, want %d", c.method, c.path, got, c.want)
		}
	}
}
