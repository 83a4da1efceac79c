package protect

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"trinas/agent/internal/store"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

// Goal: records can be listed, and so pruned, when there are more of them than trinas ls shows.
// Method: long paths reach that limit with few files.
func TestRecords_BeyondListingLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const count = 1100
		c := sim.New(t, 5101, 1)
		c.Volume("vms")
		v, err := store.NewClient(c.Node(1), "test").Open(t.Context(), "vms")
		if err != nil {
			t.Fatal(err)
		}
		path := recordDir + strings.Repeat("/"+strings.Repeat("d", volume.NameBytes), 15)
		dir, err := v.MakeDir(t.Context(), path)
		for i := 0; i < count && err == nil; i++ {
			_, err = v.Do(t.Context(), volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: fmt.Sprint(i)})
		}
		if err != nil {
			t.Fatal(err)
		}
		files, err := v.List(t.Context(), path)
		if err != nil || len(files) != count {
			t.Fatalf("%d of %d records are listed: %v", len(files), count, err)
		}
		for i, f := range files {
			if f.Name != fmt.Sprint(i) {
				t.Fatalf("record %d has the name %q", i, f.Name)
			}
		}
	})
}
