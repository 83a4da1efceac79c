package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/transport"
)

// Error is a failed request: what went wrong, and what to do next where that is known. It is an
// answer's body when the HTTP status is not 200.
type Error struct {
	Text string `json:"error"`
	Hint string `json:"hint,omitempty"`
	// Code is the kind of error, for programs. Go programs use errors.Is instead.
	Code string `json:"code,omitempty"`

	status int // the HTTP status with which the server sends it; 0: 409
}

// Error is one line: the cause, then the next step.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Text
	}
	return e.Text + ": " + e.Hint
}

// Is reports whether the error has the code of target.
func (e *Error) Is(target error) bool {
	return slices.Contains(codes(), code{e.Code, target})
}

// The released wordings of ErrGuestExists and ErrPartlyRestored.
const (
	ExistsAlready  = "exists already"
	PartlyRestored = "its disks may be partly restored"
)

// The errors that keep their identity on the way from an agent to a Client. Older commands recognize
// them by their wording, so never change it.
var (
	// ErrGuestExists means that a restore was refused because the guest's number is in use.
	ErrGuestExists = errors.New(ExistsAlready)
	// ErrPartlyRestored means that a restore has failed, and the guest's disks may not belong together.
	ErrPartlyRestored = errors.New(PartlyRestored)
	// ErrUnknownTopic means that the agent which Client.Ask has reached is too old for the topic.
	ErrUnknownTopic = errors.New("the agent does not know what")
)

// code pairs a value of Error.Code with the error that it stands for.
type code struct {
	name string
	err  error
}

// otherCode is the Code of all errors that codes does not list.
const otherCode = "failed"

// codes lists the values of Error.Code. The first that matches an error applies.
func codes() []code {
	return []code{
		{"partly-restored", ErrPartlyRestored},
		{"guest-exists", ErrGuestExists},
		{"unknown-topic", ErrUnknownTopic},
		{"image-active", replica.ErrImageInUse},
		{"connection-lost", transport.ErrBroken},
	}
}

// codeOf returns the code with which the server sends an error.
func codeOf(err error) string {
	if declined, ok := errors.AsType[*replica.DeclinedError](err); ok {
		return codeIn(declined.Text) // errors of other nodes arrive as text
	}
	for _, c := range codes() {
		if errors.Is(err, c.err) {
			return c.name
		}
	}
	return otherCode
}

// codeIn finds the code of an error that has arrived without one, as from an agent up to release 0.3.0.
// It is the only place that recognizes an agent's error by its wording.
func codeIn(message string) string {
	for _, c := range codes() {
		if strings.Contains(message, c.err.Error()) {
			return c.name
		}
	}
	return otherCode
}

// decodeError returns the error in the body of an answer or of a failure frame. otherwise describes
// a body that holds none.
func decodeError(body []byte, otherwise string) *Error {
	e := &Error{}
	if json.Unmarshal(body, e) != nil || e.Text == "" {
		e.Text = otherwise
	}
	if e.Code == "" {
		e.Code = codeIn(e.Text)
	}
	return e
}

// badRequest returns the error for a request of the wrong form.
func badRequest(hint, format string, args ...any) error {
	return &Error{Text: fmt.Sprintf(format, args...), Hint: hint, status: http.StatusBadRequest}
}

// bodyError says why the body of a request cannot be read, without the Go types that encoding/json
// names.
func bodyError(err error) error {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		err = fmt.Errorf("the field %q cannot hold this %s", wrong.Field, wrong.Value)
	} else if ok {
		err = errors.New("it must be a JSON object")
	}
	return badRequest("", "the request's body cannot be read: %v", err)
}

// explain chooses the HTTP status, the code and the next step for an error of the node or the daemon.
func explain(err error) (int, *Error) {
	status, e := classify(err)
	// Other programs print the error as it is, as in Proxmox's task log. So each part is one line.
	return status, &Error{Text: text.Message(e.Text), Hint: text.Line(e.Hint), Code: codeOf(err)}
}

func classify(err error) (int, *Error) {
	e := &Error{Text: err.Error()}
	switch {
	case errors.As(err, &e):
		return cmp.Or(e.status, http.StatusConflict), e
	case errors.Is(err, replica.ErrNoIdentity):
		e.Text = "this node belongs to no cluster yet"
		e.Hint = "trinas init creates a cluster, and trinas join ADDRESS --token TOKEN joins an existing one; " +
			"after a reinstallation, trinas node resume continues as the node on the data disk"
		return http.StatusConflict, e
	case errors.As(err, new(*replica.RemovedError)), errors.Is(err, image.ErrActiveImages):
		return http.StatusConflict, e
	case errors.Is(err, ErrNoDisks):
		e.Hint = "the image can still be used as a file of the mounted volume"
		return http.StatusNotImplemented, e
	case errors.Is(err, replica.ErrDisksMissing):
		e.Hint = "unlock or mount them, and the volume returns automatically; trinas health says what is wrong with each"
		return http.StatusServiceUnavailable, e
	case errors.Is(err, replica.ErrCutOff):
		e.Hint = "see trinas status and the network between the nodes; the others may be serving it"
		return http.StatusServiceUnavailable, e
	case errors.Is(err, replica.ErrSourceBlocked):
		e.Hint = "repair what trinas health reports, and the guest continues; or stop the guest, and start it on this node"
		return http.StatusServiceUnavailable, e
	case errors.Is(err, replica.ErrUnfit):
		e.Hint = "start the guest on another node (trinas ha status says which could take it); trinas check says what to repair here"
		return http.StatusServiceUnavailable, e
	case errors.Is(err, replica.ErrImageInUse) || errors.Is(err, replica.ErrSnapshotExists) || errors.Is(err, replica.ErrImageExists):
		return http.StatusConflict, e
	case errors.Is(err, replica.ErrNoImage) || errors.Is(err, replica.ErrNoSnapshot):
		return http.StatusNotFound, e
	case errors.Is(err, context.DeadlineExceeded):
		e.Hint = "a majority of nodes has to be up; see trinas status, then try again"
		return http.StatusGatewayTimeout, e
	case errors.Is(err, replica.ErrNoVolume):
		return http.StatusNotFound, e
	}
	return http.StatusInternalServerError, e
}
