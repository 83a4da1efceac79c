// Package nfs3 implements the wire format of NFS version 3 and its MOUNT protocol (RFC 1813). It
// encodes and decodes file handles, and the arguments and results of every procedure. It also has a
// small client for tests and tools. Status codes, procedure numbers and file types come from
// go-nfs.
//
// It must never panic on a peer's input. It makes no decisions: it does no I/O on volumes and
// checks no permissions. Decoded slices alias the buffer that they were decoded from.
//
// Floor 2.
package nfs3
