package transport

// This file keeps the exported names of earlier releases.

// Deprecated: Use RemovalHandler.
type Doorkeeper = RemovalHandler
