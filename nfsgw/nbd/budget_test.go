package nbd

import "testing"

// Goal: while other connections hold all of the shared limit, a connection still gets a deep queue of
// small requests, but no more memory than one large request needs.
func TestBudget_Allowance(t *testing.T) {
	shared := &sharedBudget{limit: 4 << 20}
	shared.take(shared.limit, false)
	b := budget{maxRequests: 1000, maxBytes: 32 << 20, sharedBudget: shared}
	for b.try(budgetFor(4096), true) {
	}
	if b.requests < 64 || b.bytes > budgetFor(1<<20) {
		t.Errorf("%d requests of %d bytes in all were admitted", b.requests, b.bytes)
	}
}
