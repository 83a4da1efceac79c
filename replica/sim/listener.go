package sim

import "trinas/replica/transport"

// listener is told of what a node sends to another one, whether it gets there or not. It does not wait; nil members are not called.
type listener struct {
	message func(from, to uint64, m transport.Message)
	call    func(from, to uint64, request []byte)
	answer  func(from, to uint64, request, answer []byte)
	probe   func(from, to uint64, padBytes int)
}

// Listen has l hear all that nodes send from now on.
func (n *Network) Listen(l listener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.heard = l
}

func (n *Network) listener() listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.heard
}
