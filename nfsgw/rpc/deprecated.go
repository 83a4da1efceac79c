package rpc

import "context"

// This file keeps the exported names of earlier releases.

// Deprecated: Use OtherServers.
func Rivals(ctx context.Context, socket string, s Service) ([]Registration, error) {
	return OtherServers(ctx, socket, s)
}
