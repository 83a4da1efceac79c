package control

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"trinas/replica"
	"trinas/replica/transport"
)

// Goal: an error keeps its identity from the agent to the client, whatever its text says. Only an
// error without a code, as from an older agent or another node, is recognized by its wording.
func TestError_Codes(t *testing.T) {
	sent := func(err error) []byte {
		_, e := explain(err)
		body, _ := json.Marshal(e)
		return body
	}
	for name, c := range map[string]struct {
		body []byte
		want error // nil: none of the codes
	}{
		"wrapped":              {sent(fmt.Errorf("guest 100 %w", ErrGuestExists)), ErrGuestExists},
		"around another Error": {sent(fmt.Errorf("%w: %w", ErrPartlyRestored, &Error{Text: "no space"})), ErrPartlyRestored},
		"only the same words":  {sent(errors.New("volume exists already")), nil},
		"from another node":    {sent(&replica.DeclinedError{Node: "n2", Text: `the agent does not know what "top" is`}), ErrUnknownTopic},
		"a lost connection":    {sent(fmt.Errorf("node n2: %w", transport.ErrBroken)), transport.ErrBroken},
		"an older agent":       {[]byte(`{"error":"restore guest 100: its disks may be partly restored: timeout"}`), ErrPartlyRestored},
		"no JSON":              {[]byte("502 Bad Gateway"), nil},
	} {
		got := decodeError(c.body, "no reason")
		for _, known := range codes() {
			if is := errors.Is(got, known.err); is != (known.err == c.want) {
				t.Errorf("%s: %+v matches %s: %t", name, got, known.name, is)
			}
		}
	}
}
