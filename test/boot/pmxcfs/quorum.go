package main

import (
	"bytes"
	"os"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// membersFile is the file that appears as .members. In a shared directory, each machine has its own.
func membersFile() string {
	host, _ := os.Hostname()
	if _, err := os.Stat(folder + "/.members." + host); err != nil {
		return ".members"
	}
	return ".members." + host
}

func quorate() bool {
	members, err := os.ReadFile(folder + "/" + membersFile())
	return err == nil && bytes.Contains(members, []byte(`"quorate": 1`))
}

// Open bypasses the page cache, because other machines change the files too.
func (f *files) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if in.Flags&fuse.O_ANYWRITE != 0 && !quorate() {
		return fuse.EACCES
	}
	status := f.RawFileSystem.Open(cancel, in, out)
	out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	return status
}

func (f *files) Create(cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	if !quorate() {
		return fuse.EACCES
	}
	return f.RawFileSystem.Create(cancel, in, name, out)
}

func (f *files) Mkdir(cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if !quorate() {
		return fuse.EACCES
	}
	return f.RawFileSystem.Mkdir(cancel, in, name, out)
}

func (f *files) Rename(cancel <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	if !quorate() {
		return fuse.EACCES
	}
	return f.RawFileSystem.Rename(cancel, in, from, to)
}

func (f *files) Unlink(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	if !quorate() {
		return fuse.EACCES
	}
	return f.RawFileSystem.Unlink(cancel, in, name)
}
