package pve

// This file keeps the exported names of earlier releases.

// Deprecated: Use ViaProxy.
func (d Dir) Behind(socket string) Dir { return d.ViaProxy(socket) }
