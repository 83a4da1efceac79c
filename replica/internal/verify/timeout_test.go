package verify

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// slowPeer is a network with one other node, whose replica takes the given times to apply an entry
// and to compute its digest.
type slowPeer struct {
	Network
	apply, digest time.Duration
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n slowPeer) Call(ctx context.Context, _ uint64, _ ...[]byte) ([]byte, error) {
	d, err := awaitDigest(ctx, 7,
		func(ctx context.Context, _ uint64) error { return sleep(ctx, n.apply) },
		func(ctx context.Context, index uint64) (volume.Digest, error) {
			return volume.Digest{Index: index}, sleep(ctx, n.digest)
		})
	if err != nil {
		return nil, err
	}
	return json.Marshal(d)
}

// Goal: the leader and the replica both wait for the digest of a huge table. A hung read or a
// replica that does not apply the entry is still noticed after digestTimeout.
func TestDigest_Timeouts(t *testing.T) {
	for name, c := range map[string]struct {
		kind   volume.Kind
		peer   slowPeer
		ok     bool
		within time.Duration
	}{
		"huge table":  {volume.VerifyTable, slowPeer{apply: 15 * time.Second, digest: 2 * time.Minute}, true, 3 * time.Minute},
		"hung table":  {volume.VerifyTable, slowPeer{digest: time.Hour}, false, tableTimeout},
		"not applied": {volume.VerifyTable, slowPeer{apply: time.Hour}, false, digestTimeout},
		"hung read":   {volume.VerifyRange, slowPeer{digest: time.Hour}, false, digestTimeout + time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &pass{vf: &Verifier{Self: 1, Net: c.peer}, g: &Replica{Group: &group.Group{}}}
			began := time.Now()
			_, err := p.digest(t.Context(), 2, 7, c.kind)
			if took := time.Since(began); (err == nil) != c.ok || took > c.within {
				t.Errorf("%s: error %v after %s", name, err, took)
			}
		})
	}
}
