package traffic

// A node is named once writes have waited for it for namedScore ticks, and far more often than not. That ends half
// as many ticks after the last wait, or twice as late after a long time.
const namedScore = 50

// Bottleneck finds the node whose pace has lately kept writes waiting. The zero value knows none.
type Bottleneck struct {
	node  uint64
	score int
	named bool
}

// Tick records the node for which writes have waited since the previous tick, or 0.
func (b *Bottleneck) Tick(node uint64) {
	if b.score <= 0 {
		*b = Bottleneck{node: node}
	}
	if node != 0 && node == b.node {
		b.score = min(b.score+1, 2*namedScore)
	} else {
		b.score -= 2
	}
	b.named = b.named || b.score >= namedScore
}

// Node returns that node, or 0.
func (b *Bottleneck) Node() uint64 {
	if !b.named {
		return 0
	}
	return b.node
}
