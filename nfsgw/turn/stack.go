package turn

// GrowStack grows the stack of a request's new goroutine to 16 KiB, in one step. A write needs that
// much when it runs the Raft loop. The runtime would otherwise double the stack several times on the
// way, and adjust every frame each time.
//
//go:noinline
func GrowStack() {
	var frame [10 << 10]byte
	use(frame[:])
}

//go:noinline
func use([]byte) {}
