package need

import "testing"

type recorder struct {
	testing.TB
	first string
}

func (r *recorder) note(outcome string) {
	if r.first == "" {
		r.first = outcome
	}
}

func (r *recorder) Fatal(...any) { r.note("failed") }
func (r *recorder) Skip(...any)  { r.note("skipped") }

func TestMissing(t *testing.T) {
	for ci, want := range map[string]string{"": "skipped", "true": "failed"} {
		t.Setenv("CI", ci)
		r := &recorder{TB: t}
		if Missing(r, "a program"); r.first != want {
			t.Errorf("with CI=%q the test is %s, want %s", ci, r.first, want)
		}
	}
}
