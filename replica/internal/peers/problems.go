package peers

import "trinas/replica/internal/status"

// Problems reports a recent jump of this node's clock.
func (t *Table) Problems() (all status.Problems) {
	if jump := t.RecentJump(); jump != 0 {
		all.Add(status.ClockJump, status.OnNodes(t.Name), "check the time and its synchronization on that node; this warning ends after 15 minutes",
			"the clock of %s has jumped: %s", t.Name, status.ClockText(jump))
	}
	return all
}

// Problems reports this node's faulty links, and saturated CPUs.
func (l *Links) Problems() (all status.Problems) {
	if l.CPU.Lasts() {
		all.Add(status.CPUSaturated, status.OnNodes(l.table.Name), "find what uses them (trinas load, top), and limit it or move guests away",
			"the CPUs of %s are saturated, which delays its agent", l.table.Name)
	}
	for _, id := range l.table.IDs() {
		all.AddLinks(l.table.Name, l.table.Cluster.NodeName(id), l.Links(id))
	}
	return all
}
