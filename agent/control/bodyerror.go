package control

import (
	"encoding/json"
	"errors"
	"fmt"
)

// bodyError says why the body of a request cannot be read, without the Go types that encoding/json
// names.
func bodyError(err error) *Error {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		err = fmt.Errorf("the field %q cannot hold this %s", wrong.Field, wrong.Value)
	} else if ok {
		err = errors.New("it must be a JSON object")
	}
	return &Error{Text: fmt.Sprintf("the request's body cannot be read: %v", err)}
}
