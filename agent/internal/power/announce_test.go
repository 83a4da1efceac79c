package power

import (
	"errors"
	"os"
	"testing"
	"time"
)

// Goal: an announcement counts until it is stale or withdrawn. Only that of the site expects other hosts, and briefly.
func TestAnnouncement(t *testing.T) {
	socket := t.TempDir() + "/control.sock"
	for _, c := range []struct {
		file                Announcement
		age                 time.Duration
		begun, othersFollow bool
	}{
		{OfHost(socket), 0, true, false},
		{OfHost(socket), time.Hour, false, false},
		{OfSite(socket), 0, true, true},
		{OfSite(socket), time.Minute, true, false},
		{OfSite(socket), -time.Hour, false, false},
	} {
		if err := errors.Join(c.file.Publish(), c.file.Publish(), os.Chtimes(string(c.file), time.Time{}, time.Now().Add(-c.age))); err != nil {
			t.Fatal(err)
		}
		if begun, othersFollow := Announced(socket); begun != c.begun || othersFollow != c.othersFollow {
			t.Errorf("%+v: got %t and %t", c, begun, othersFollow)
		}
		err := c.file.Withdraw()
		if begun, _ := Announced(socket); begun || err != nil {
			t.Errorf("%+v is not withdrawn: %v", c, err)
		}
	}
}
