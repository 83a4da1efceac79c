// Package flow marks a call between nodes that carries the data of one image, and of no other. The
// transport lets the images take turns on a busy link, and may compress such a call and its answer.
// Compressing two guests' data together would let the sizes on the wire tell one about the other.
//
// It must never send anything. Floor 0.
package flow

import "context"

// ID names an image. The zero ID stands for a call that is not marked.
type ID struct{ Volume, File uint64 }

type key struct{}

// With marks the calls that are made with the returned context.
func With(ctx context.Context, id ID) context.Context { return context.WithValue(ctx, key{}, id) }

// Of returns the mark of a context.
func Of(ctx context.Context) ID {
	id, _ := ctx.Value(key{}).(ID)
	return id
}

// CongestionReporter is a network that knows its busy links.
type CongestionReporter interface {
	// Congested reports whether the latest entries for a node have waited for a slow link. It does not block.
	Congested(node uint64) bool
}
