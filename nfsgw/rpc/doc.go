// Package rpc implements ONC RPC version 2 (RFC 5531) over TCP: record marking, credentials,
// bounded concurrent dispatch and out-of-order replies. It also provides the XDR primitives (RFC
// 4506) for the protocols built on it, a small client, and the port mapper (RFC 1833). It knows
// nothing about NFS.
//
// It must never panic on a peer's input, never use more memory for peers than its Options allow,
// and never answer one request with the reply to another.
//
// Floor 1.
package rpc
