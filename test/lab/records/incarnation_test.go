package records

import (
	"strings"
	"testing"
	"time"
)

// Goal: lines are read as the guest means them; a record that does not follow is noted.
func TestSaid_Hear(t *testing.T) {
	s := Said{Since: 5}
	at := time.Now()
	for i, line := range []string{"Booting", "found 4", "record 5", "record 6", "record 8", "refused 9 input/output error"} {
		s.hear(line, at.Add(time.Duration(i)*time.Second))
	}
	if s.Found != 4 || s.Last != 8 || s.Written != 3 || s.Longest != time.Second || len(s.Refused) != 1 || s.Broken != "" {
		t.Errorf("%+v", s)
	}
	if err := s.Fault(); err == nil || !strings.Contains(err.Error(), "the first is 8") {
		t.Error(err)
	}
	if s.hear("recor", at); s.Broken == "" {
		t.Error("half a line passes")
	}
}
