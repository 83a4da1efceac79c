package expiry

import (
	"bytes"
	"testing"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/parttest"
)

// Goal: the ages outlast a restart, and a damaged file makes nothing older.
func TestAges_File(t *testing.T) {
	parttest.Run(t, parttest.Members(1), func(t *testing.T, n *parttest.Node) {
		restart := func() *Expirer {
			x := New(Config{Env: n.Env})
			x.Start()
			return x
		}
		x := restart()
		x.ages.of(7)["trash=1"], x.ages.unsaved, x.ages.saved = 100, true, -time.Hour
		x.saveAges()
		if got := restart().ages.of(7)["trash=1"]; got != 100 {
			t.Errorf("the age is %d after a restart", got)
		}
		raw, err := disk.ReadFile(n.Disk, datadir.AgesFile)
		if err == nil {
			err = disk.ReplaceFile(n.Disk, datadir.AgesFile, bytes.Replace(raw, []byte(":100"), []byte(":900"), 1))
		}
		if got := restart().ages.of(7)["trash=1"]; err != nil || got != 0 {
			t.Errorf("the age is %d after damage (%v)", got, err)
		}
	})
}
