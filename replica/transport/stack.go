package transport

// growStack grows the stack of a call's new goroutine in one step, for the reason that
// nfsgw/turn.GrowStack gives.
//
//go:noinline
func growStack() {
	var frame [10 << 10]byte
	keep(frame[:])
}

//go:noinline
func keep([]byte) {}
