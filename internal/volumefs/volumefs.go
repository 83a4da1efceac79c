// Package volumefs is the client for the files of a volume. It looks up paths, lists and creates
// directories, and numbers requests. It acts as root, and follows no symbolic link.
//
// It must never choose where an operation is executed, and never words a refusal for users: its
// callers do both.
//
// Floor 2.
package volumefs

import (
	"context"
	"errors"
	"strings"
	"syscall"

	"trinas/replica/volume"
)

// Do executes an operation on one volume. It returns an error only if there is no result. The
// methods of Do return such errors unchanged.
type Do func(ctx context.Context, op *volume.Op, res *volume.Result) error

// On returns the Do for one volume of a node. do is usually replica.Node.Do.
func On(do func(context.Context, volume.ID, *volume.Op, *volume.Result) error, vol volume.ID) Do {
	return func(ctx context.Context, op *volume.Op, res *volume.Result) error { return do(ctx, vol, op, res) }
}

// RefusedError means that the volume has refused an operation. It matches its syscall.Errno. Errors
// of the network or of a disk can match one too, so use Refusal to tell them apart.
type RefusedError struct {
	Errno volume.Errno
	Name  string // the name in a directory, if the operation has one
}

func (e *RefusedError) Error() string { return e.Unwrap().Error() }
func (e *RefusedError) Unwrap() error { return syscall.Errno(e.Errno) }

// Refusal returns the errno of a RefusedError, and volume.OK for nil and for any other error.
func Refusal(err error) volume.Errno {
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		return refused.Errno
	}
	return volume.OK
}

// IgnoreRefusal returns nil for a RefusedError, and any other error unchanged.
func IgnoreRefusal(err error) error {
	if Refusal(err) != volume.OK {
		return nil
	}
	return err
}

// Run executes an operation. If the volume refuses it, Run returns the result and a RefusedError.
func (do Do) Run(ctx context.Context, op volume.Op) (res volume.Result, err error) {
	if err = do(ctx, &op, &res); err == nil && res.Err != volume.OK {
		err = &RefusedError{Errno: res.Err, Name: op.Name}
	}
	return res, err
}

// Split returns the names in a path. Leading, trailing and repeated slashes have no meaning.
func Split(path string) []string {
	return strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
}

// root returns the attributes that every volume's root directory has.
func root() volume.Attr { return volume.Attr{File: volume.RootID, Gen: 1, Type: volume.Directory} }

// LookupIn returns the file that has a name in a directory. It refuses "." and ".." with EINVAL, so
// that every file is reached only by the paths that listings show.
func (do Do) LookupIn(ctx context.Context, dir volume.Attr, name string) (volume.Attr, error) {
	switch {
	case name == "." || name == "..":
		return volume.Attr{}, &RefusedError{Errno: volume.EINVAL, Name: name}
	case len(name) > volume.NameBytes: // it may be too long to be encoded
		return volume.Attr{}, &RefusedError{Errno: volume.ENAMETOOLONG, Name: name}
	}
	res, err := do.Run(ctx, volume.Op{Kind: volume.Lookup, File: dir.File, Gen: dir.Gen, Name: name})
	return res.Obj.After, err
}

// Lookup returns the file at a path from the volume's root. A RefusedError has the first name that
// was not found. For the root itself it executes nothing, and sets only File, Gen and Type.
func (do Do) Lookup(ctx context.Context, path string) (file volume.Attr, err error) {
	file = root()
	for _, name := range Split(path) {
		if file, err = do.LookupIn(ctx, file, name); err != nil {
			return volume.Attr{}, err
		}
	}
	return file, nil
}

// Find is like Lookup, but returns the zero Attr and no error if there is no such file.
func (do Do) Find(ctx context.Context, path string) (volume.Attr, error) {
	file, err := do.Lookup(ctx, path)
	return file, IgnoreRefusal(err)
}

// MkdirAll returns the directory at a path. It creates the missing directories of the path with the
// given mode. If another type of file has one of the names, the RefusedError has ENOTDIR and that name.
func (do Do) MkdirAll(ctx context.Context, path string, mode uint32) (dir volume.Attr, err error) {
	dir = root()
	for _, name := range Split(path) {
		if dir, err = do.lookupOrMkdir(ctx, dir, name, mode); err != nil {
			return volume.Attr{}, err
		}
		if dir.Type != volume.Directory {
			return volume.Attr{}, &RefusedError{Errno: volume.ENOTDIR, Name: name}
		}
	}
	return dir, nil
}

func (do Do) lookupOrMkdir(ctx context.Context, dir volume.Attr, name string, mode uint32) (volume.Attr, error) {
	for { // repeats only if another client has just created the name
		file, err := do.LookupIn(ctx, dir, name)
		if Refusal(err) != volume.ENOENT {
			return file, err
		}
		res, err := do.Run(ctx, volume.Op{Kind: volume.MkDir, File: dir.File, Gen: dir.Gen, Name: name, Set: volume.SetAttrs{Mode: &mode}})
		if Refusal(err) != volume.EEXIST {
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
func (do Do) ReadDir(ctx context.Context, dir volume.Attr, visit func(*volume.DirEntry) error) error {
	op := volume.Op{Kind: volume.ReadDir, File: dir.File, Gen: dir.Gen, Count: pageEntries, Size: pageBytes}
	for {
		res, err := do.Run(ctx, op)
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
