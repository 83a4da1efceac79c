package daemon

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"trinas/agent/internal/problem"
	"trinas/replica"
)

// noteUnserved records why the agent does not listen at the address in a key of the configuration.
func (d *daemon) noteUnserved(key string, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unserved[key] = cause
}

// portProblems reports the configured addresses at which the agent does not listen.
func (d *daemon) portProblems(node string) (problems []replica.Problem) {
	d.mu.Lock()
	unserved, gateway := maps.Clone(d.unserved), d.serving
	d.mu.Unlock()
	add := func(what, next string) {
		problems = append(problems, problem.PortNotServed.Problem(replica.ProblemObject{Nodes: node},
			fmt.Sprintf("on %s: %s in trinas.toml, then systemctl restart trinas", node, next), "node %s does not serve %s", node, what))
	}
	for _, key := range slices.Sorted(maps.Keys(unserved)) {
		add(fmt.Sprintf("%s: %v", key, unserved[key]), "free that port, or correct "+key)
	}
	if gateway == nil {
		return problems
	}
	for _, address := range d.further {
		switch want := netip.MustParseAddrPort(address); { // Validate has checked it
		case want.Port() == 0 || slices.ContainsFunc(gateway.Addrs(), func(a net.Addr) bool { return covers(a, want) }):
		case want.Addr().IsUnspecified():
			add("nfs.listen: "+address+" includes the address of trinas.socket", "list this host's addresses one by one in nfs.listen")
		default:
			add("nfs.listen: "+address+" is in use", "stop the other NFS server, or correct nfs.listen")
		}
	}
	return problems
}

// covers reports whether a listener is the one for an address. Go listens at [::] for 0.0.0.0.
func covers(listener net.Addr, want netip.AddrPort) bool {
	at, err := netip.ParseAddrPort(listener.String())
	return err == nil && at.Port() == want.Port() && (at.Addr().IsUnspecified() || at.Addr().Unmap() == want.Addr().Unmap())
}
