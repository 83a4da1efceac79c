package pathmtu

import (
	"context"
	"time"

	"trinas/agent/internal/timing"
)

const (
	// leastBytes is the smallest size that is tried. Every IPv4 host accepts it (RFC 791).
	leastBytes = 576
	// burstSizes is how many sizes are tried at a time. Four bursts find any size up to 64 KiB.
	burstSizes = 16
	// refill is how long Linux needs at most until it answers again (net.ipv4.icmp_ratelimit).
	refill = 1050 * time.Millisecond
)

// Measure returns the size of the largest packet that this node sends to addr, and of the largest
// that arrives. arrives is 0 if no packet is answered. It takes one round trip if the two are
// equal, and otherwise about 5 s.
func Measure(ctx context.Context, addr string) (sends, arrives int, err error) {
	// If a router reports a smaller MTU, the kernel uses that for the second socket, and for TCP.
	for range 2 {
		s, err := Dial(ctx, addr)
		if err != nil {
			return 0, 0, err
		}
		answered, tooLong, err := s.Try(s.Bytes)
		s.Close()
		if sends = s.Bytes; err != nil {
			return sends, 0, err
		} else if answered {
			return sends, sends, nil
		} else if !tooLong {
			break
		}
	}
	// The largest size is tried again, because only the answers' rate limit may have been reached.
	if err := timing.Sleep(ctx, refill-tries*answerWait); err != nil {
		return sends, 0, err
	}
	arrives, err = search(min(leastBytes, sends), sends, func(sizes []int) (int, error) { return burst(ctx, addr, sizes) })
	return sends, arrives, err
}

// search returns the largest size from low to high that arrives, or 0. try returns the index of the
// first of some descending sizes that arrives, or their number.
func search(low, high int, try func(sizes []int) (int, error)) (largest int, err error) {
	for low <= high {
		sizes := make([]int, min(burstSizes, high-low+1))
		for i := range sizes {
			sizes[i] = high - i*(high-low)/max(len(sizes)-1, 1)
		}
		first, err := try(sizes)
		if err != nil {
			return 0, err
		}
		if first == len(sizes) {
			break
		}
		if largest = sizes[first]; first == 0 {
			break
		}
		low, high = largest+1, sizes[first-1]-1
	}
	return largest, nil
}

// burst sends one packet of each size, and returns the index of the first that is answered. The
// other kernel may answer only one packet a second. With descending sizes, that is the largest one
// that arrives.
func burst(ctx context.Context, addr string, sizes []int) (int, error) {
	sockets := make([]*Socket, len(sizes))
	for i, size := range sizes {
		s, err := Dial(ctx, addr)
		if err != nil {
			return 0, err
		}
		defer s.Close()
		sockets[i] = s
		_ = s.send(size) // a packet that cannot be sent does not arrive
	}
	if err := timing.Sleep(ctx, refill); err != nil {
		return 0, err
	}
	for i, s := range sockets {
		if s.answered() {
			return i, nil
		}
	}
	return len(sizes), nil
}
