package volume

import (
	"context"
	"errors"
	"strings"
	"syscall"
)

// Client is the client for the files of one volume. It looks up paths, and lists and creates directories.
// It acts as root, and follows no symbolic link. Its callers word a refusal for their users.
//
// The function executes an operation, and returns an error only if there is no result. The methods return
// such errors unchanged.
type Client func(ctx context.Context, op *Op, res *Result) error

// ClientOf returns the Client for one volume of a node. do is usually replica.Node.Do.
func ClientOf(do func(context.Context, ID, *Op, *Result) error, vol ID) Client {
	return func(ctx context.Context, op *Op, res *Result) error { return do(ctx, vol, op, res) }
}

// RefusedError means that the volume has refused an operation. It matches its syscall.Errno. Errors
// of the network or of a disk can match one too, so use Refusal to tell them apart.
type RefusedError struct {
	Errno Errno
	Name  string // the name in a directory, if the operation has one
}

func (e *RefusedError) Error() string { return e.Unwrap().Error() }
func (e *RefusedError) Unwrap() error { return syscall.Errno(e.Errno) }

// Refusal returns the errno of a RefusedError, and OK for nil and for any other error.
func Refusal(err error) Errno {
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		return refused.Errno
	}
	return OK
}

// IgnoreRefusal returns nil for a RefusedError, and any other error unchanged.
func IgnoreRefusal(err error) error {
	if Refusal(err) != OK {
		return nil
	}
	return err
}

// Run executes an operation. If the volume refuses it, Run returns the result and a RefusedError.
func (c Client) Run(ctx context.Context, op Op) (res Result, err error) {
	if err = c(ctx, &op, &res); err == nil && res.Err != OK {
		err = &RefusedError{Errno: res.Err, Name: op.Name}
	}
	return res, err
}

// SplitPath returns the names in a path. Leading, trailing and repeated slashes have no meaning.
func SplitPath(path string) []string {
	return strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
}

// rootAttr returns the attributes that every volume's root directory has.
func rootAttr() Attr { return Attr{File: RootID, Gen: 1, Type: Directory} }

// LookupIn returns the file that has a name in a directory. It refuses "." and ".." with EINVAL, so
// that every file is reached only by the paths that listings show.
func (c Client) LookupIn(ctx context.Context, dir Attr, name string) (Attr, error) {
	switch {
	case name == "." || name == "..":
		return Attr{}, &RefusedError{Errno: EINVAL, Name: name}
	case len(name) > NameBytes: // it may be too long to be encoded
		return Attr{}, &RefusedError{Errno: ENAMETOOLONG, Name: name}
	}
	res, err := c.Run(ctx, Op{Kind: Lookup, File: dir.File, Gen: dir.Gen, Name: name})
	return res.Obj.After, err
}

// Lookup returns the file at a path from the volume's root. A RefusedError has the first name that
// was not found. For the root itself it executes nothing, and sets only File, Gen and Type.
func (c Client) Lookup(ctx context.Context, path string) (file Attr, err error) {
	file = rootAttr()
	for _, name := range SplitPath(path) {
		if file, err = c.LookupIn(ctx, file, name); err != nil {
			return Attr{}, err
		}
	}
	return file, nil
}

// Find is like Lookup, but returns the zero Attr and no error if there is no such file.
func (c Client) Find(ctx context.Context, path string) (Attr, error) {
	file, err := c.Lookup(ctx, path)
	return file, IgnoreRefusal(err)
}

// MkdirAll returns the directory at a path. It creates the missing directories of the path with the
// given mode. If another type of file has one of the names, the RefusedError has ENOTDIR and that name.
func (c Client) MkdirAll(ctx context.Context, path string, mode uint32) (dir Attr, err error) {
	dir = rootAttr()
	for _, name := range SplitPath(path) {
		if dir, err = c.lookupOrMkdir(ctx, dir, name, mode); err != nil {
			return Attr{}, err
		}
		if dir.Type != Directory {
			return Attr{}, &RefusedError{Errno: ENOTDIR, Name: name}
		}
	}
	return dir, nil
}

func (c Client) lookupOrMkdir(ctx context.Context, dir Attr, name string, mode uint32) (Attr, error) {
	for { // repeats only if another client has just created the name
		file, err := c.LookupIn(ctx, dir, name)
		if Refusal(err) != ENOENT {
			return file, err
		}
		res, err := c.Run(ctx, Op{Kind: MkDir, File: dir.File, Gen: dir.Gen, Name: name, Set: SetAttrs{Mode: &mode}})
		if Refusal(err) != EEXIST {
			return res.Obj.After, err
		}
	}
}

// Limits of one page of a listing.
const (
	pageEntries = 1024
	pageBytes   = 256 << 10
)

// ReadDir calls visit for each entry of a directory except "." and "..", in the order of their
// cookies. It stops at the first error, and returns it.
func (c Client) ReadDir(ctx context.Context, dir Attr, visit func(*DirEntry) error) error {
	op := Op{Kind: ReadDir, File: dir.File, Gen: dir.Gen, Count: pageEntries, Size: pageBytes}
	for {
		res, err := c.Run(ctx, op)
		if err != nil {
			return err
		}
		for i := range res.Entries {
			e := &res.Entries[i]
			op.Offset = e.Cookie
			if e.Name == "." || e.Name == ".." {
				continue
			}
			if err := visit(e); err != nil {
				return err
			}
		}
		if res.EOF || len(res.Entries) == 0 {
			return nil
		}
	}
}
