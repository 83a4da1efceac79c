package rescue

import (
	"context"
	"io"
	"io/fs"
	"path"
	"syscall"

	"trinas/replica/volume"
)

// client returns the client for the replica. It acts as root: permissions in the volume bind its users,
// not a rescuer.
func (v *Volume) client() volume.Client {
	return func(_ context.Context, op *volume.Op, res *volume.Result) (err error) {
		*res, err = v.replica.Query(op)
		return err
	}
}

// pathError converts an error of the client, which may be nil, into the form that package os uses.
func (v *Volume) pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	if errno := volume.Refusal(err); errno != volume.OK {
		err = syscall.Errno(errno) // os.IsNotExist unwraps only the PathError
	}
	return &fs.PathError{Op: op, Path: "/" + v.Name + "/" + name, Err: err}
}

func (v *Volume) query(op, name string, q volume.Op) (volume.Result, error) {
	res, err := v.client().Run(context.Background(), q)
	return res, v.pathError(op, name, err)
}

// Lookup finds a file by its path, relative to the volume's root, without following symbolic
// links. "" is the root.
func (v *Volume) Lookup(name string) (volume.Attr, error) {
	file, err := v.client().Lookup(context.Background(), path.Clean("/"+name))
	if err != nil || file.File != volume.RootID {
		return file, v.pathError("open", name, err)
	}
	res, err := v.query("open", name, volume.Op{Kind: volume.GetAttr, File: file.File, Gen: file.Gen})
	return res.Obj.After, err
}

// split returns the components of a cleaned path.
func split(name string) []string { return volume.SplitPath(path.Clean("/" + name)) }

// ReadDir lists a directory in the order of its cookies, without "." and "..". name is for
// messages.
func (v *Volume) ReadDir(dir volume.Attr, name string) ([]volume.DirEntry, error) {
	var entries []volume.DirEntry
	err := v.client().ReadDir(context.Background(), dir, func(e *volume.DirEntry) error {
		entries = append(entries, *e)
		return nil
	})
	if err != nil {
		return nil, v.pathError("list", name, err)
	}
	return entries, nil
}

// ReadLink returns a symbolic link's target.
func (v *Volume) ReadLink(link volume.Attr, name string) (string, error) {
	res, err := v.query("readlink", name, volume.Op{Kind: volume.ReadLink, File: link.File, Gen: link.Gen})
	return string(res.Data), err
}

// readAt reads bytes of a regular file, as io.ReaderAt does.
func (v *Volume) readAt(file volume.Attr, name string, p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, &fs.PathError{Op: "read", Path: name, Err: fs.ErrInvalid}
	}
	done := 0
	for done < len(p) {
		want := min(len(p)-done, volume.MaxIOBytes)
		res, err := v.query("read", name, volume.Op{Kind: volume.Read, File: file.File, Gen: file.Gen,
			Offset: uint64(off) + uint64(done), Count: uint32(want), Data: p[done : done : done+want]})
		if err != nil {
			return done, err
		}
		// The answer lies in p already when its memory was used.
		done += copy(p[done:done+want], res.Data)
		if res.EOF || len(res.Data) == 0 {
			break
		}
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}

// fileMode puts a volume's type and permissions into Go's words.
func fileMode(a volume.Attr) fs.FileMode {
	mode := fs.FileMode(a.Mode & 0o777)
	for bit, goBit := range map[uint32]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky} {
		if a.Mode&bit != 0 {
			mode |= goBit
		}
	}
	return mode | typeMode(a.Type)
}

func typeMode(t volume.FileType) fs.FileMode {
	switch t {
	case volume.Directory:
		return fs.ModeDir
	case volume.SymLink:
		return fs.ModeSymlink
	case volume.Block:
		return fs.ModeDevice
	case volume.Char:
		return fs.ModeDevice | fs.ModeCharDevice
	case volume.Socket:
		return fs.ModeSocket
	case volume.FIFO:
		return fs.ModeNamedPipe
	}
	return 0
}
