package replica

import (
	"context"
	"errors"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/transport"
)

// checkCluster sees to it that the state that was read can be relied on, before anything is.
func (n *Node) checkCluster(wrong []error) error {
	index, _ := n.cluster.Applied()
	first, err := n.wal.Group(cluster.Group).FirstIndex()
	last, err2 := n.wal.Group(cluster.Group).LastIndex()
	switch {
	case err != nil || err2 != nil:
		return fmt.Errorf("read the log of the cluster: %w", errors.Join(err, err2))
	case index == 0 && (last > 0 || n.id == cluster.FirstNode):
		// It is durable before the log has anything of it, and from the start on the node that made the cluster.
		return cluster.LostError(n.identity.Name, fmt.Errorf("%s and %s are missing, and the log goes to entry %d of it",
			n.opt.Disk.Path(cluster.Files[0]), n.opt.Disk.Path(cluster.Files[1]), last))
	case index == 0:
		return nil // joined, and nothing heard of the cluster yet
	case first > index+1:
		return cluster.LostError(n.identity.Name, append(wrong, fmt.Errorf("what is left of it is of entry %d, and the log begins at entry %d", index, first))...)
	}
	// The run before may have ended between a rename and its sync.
	for _, dir := range []string{cluster.Dir, "."} {
		if err := n.opt.Disk.SyncDir(dir); err != nil {
			return fmt.Errorf("open the cluster's state: %w", err)
		}
	}
	for _, err := range wrong {
		n.log.Warn("one of the two files with the cluster's state is damaged or lost: it is rewritten from the other", "event", "cluster-file-bad", "err", err)
	}
	if err := n.saveCluster(); err != nil {
		n.log.Debug("cannot write the cluster's state; maintain tries on", "err", err)
	}
	return nil
}

// saveCluster makes the cluster's state durable as it is known here.
func (n *Node) saveCluster() error {
	_, err := n.cluster.Checkpoint(context.Background())
	return err
}

// openNetwork begins a new life, and listens for the others. Nobody is let in before takePart.
func (n *Node) openNetwork() (*startupVoteHold, error) {
	n.cluster.Changed = func() {
		signal(n.changed)
		n.lookAfterKeys()
	}
	if err := n.lives.open(n.opt.Disk); err != nil {
		return nil, err
	}
	n.addresses.open(n.opt.Disk)
	net, err := n.connect()
	if err != nil {
		return nil, err
	}
	first := &startupVoteHold{Network: net}
	n.intro = newIntroductions(first)
	n.net = n.intro
	n.openLinks()
	return first, nil
}

func (n *Node) connect() (Network, error) {
	if n.opt.Network != nil {
		net, err := n.opt.Network(n.id, n, n.admit)
		if err == nil {
			err = net.SetIdentity(n.own.Load().transport())
		}
		return net, err
	}
	return transport.Listen(transport.Options{Listen: n.opt.Listen, Listener: n.opt.Listener, Self: n.id,
		Identity: n.own.Load().transport(), Handler: n, Log: n.log, Join: n.admit,
		QueueBytes: int(n.opt.QueueBytes), AnsweringBytes: int(n.opt.AnsweringBytes)})
}

// takePart connects to the others, once all is open: what they say at once, who leads, is to be heard.
func (n *Node) takePart(first *startupVoteHold) {
	n.followPeers()
	n.running.Go(func() { n.awaitMeeting(first) })
	n.running.Go(n.followCluster)
	n.running.Go(n.followAddresses)
	n.running.Go(n.keysLoop)
	n.running.Go(n.regainLoop)
}
