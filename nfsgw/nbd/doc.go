// Package nbd serves disks to QEMU and other clients over the NBD protocol (doc/proto.md in
// github.com/NetworkBlockDevice/nbd). It implements the fixed newstyle handshake, structured
// replies and every command that QEMU uses. The caller supplies the connections, and a Backend
// supplies the disks.
//
// It must never panic on client input, and never use more memory for a connection than its Options
// allow. It must never send a malformed reply or the reply to another request, because QEMU would
// give up the disk permanently. It must never turn a temporary failure into an error, because the
// guest would see it. It closes the connection instead, and QEMU resends the request after it has
// reconnected.
//
// The existing Go libraries for NBD (pojntfx/go-nbd, go-volumes/nbd) do not support structured
// replies, WRITE_ZEROES or BLOCK_STATUS.
//
// Floor 1.
package nbd
