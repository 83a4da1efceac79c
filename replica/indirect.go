package replica

import "trinas/replica/volume"

// A version that knows no receipts (volume/plan.go) cannot read a log that has some. So a node makes none while an upgrade may still be undone, and
// marks its data directory before the first.

// deposits reports whether this node's replica may write large data once.
func (n *Node) deposits(id volume.ID) bool {
	return !n.opt.LogAll && (n.own.Load().Format == receiptsFormat || n.allSupport(id, featureIndirectWrites))
}

// keepReceipts returns once older versions refuse the data directory.
func (n *Node) keepReceipts() error {
	if n.own.Load().Format == receiptsFormat {
		return nil
	}
	select {
	case n.identityLock <- struct{}{}:
		defer func() { <-n.identityLock }()
	case <-n.closing:
		return ErrClosed
	}
	next := *n.own.Load()
	next.Format = receiptsFormat
	if err := next.save(n.opt.Disk); err != nil {
		return err
	}
	n.own.Store(&next)
	return nil
}
