// Package remote lists the errors that one node must recognize in the reply of another.
//
// Every release sends and expects only an error's text. So a fixed phrase in that text is the error's
// code, and this is the only place that knows the phrases. They must never change. Floor 0.
package remote

import (
	"errors"
	"slices"
	"strings"
)

// The errors that keep their identity between nodes. A handler wraps one of them, and the caller tests
// for it with errors.Is.
var (
	ErrUnknownCall = errors.New("unknown call")
	ErrUnknownPart = errors.New("unknown part") // of a verification
	ErrJoinFormat  = errors.New("they cannot join with each other")
	ErrTableGone   = errors.New("begin again") // a resync must fetch a new table
	ErrRefused     = errors.New("the hand-over is refused")
	ErrResyncing   = errors.New("its replica is resyncing")
	// ErrPrimaryChanged asks the caller to repeat a request for a verification.
	ErrPrimaryChanged = errors.New("its primary is changing")
)

// Matches reports whether target is one of these errors, and text has its code.
func Matches(text string, target error) bool {
	known := []error{ErrUnknownCall, ErrUnknownPart, ErrJoinFormat, ErrTableGone, ErrRefused, ErrResyncing, ErrPrimaryChanged}
	return slices.Contains(known, target) && strings.Contains(text, target.Error())
}
