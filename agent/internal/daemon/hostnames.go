package daemon

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// hostNames are the fully qualified names that browsers may use for this node's HTTP servers without a login.
// This prevents DNS rebinding: any web page can point its own name at this node's address, and then read its
// replies, but the request has that page's name. Prometheus and curl may use any name. They send no
// Accept-Language, which a browser sends whatever a page's scripts do (Fetch, HTTP-network-or-cache fetch).
type hostNames []string

const hostsFile = "/etc/hosts"

// ownNames returns this machine's name, and its other names in the file hosts (hosts(5)).
func ownNames(hosts string) hostNames {
	own, err := os.Hostname()
	if err != nil {
		return nil
	}
	names := hostNames{own}
	b, _ := os.ReadFile(hosts) // without that file, only the machine's name is accepted
	for line := range strings.Lines(string(b)) {
		line, _, _ = strings.Cut(line, "#")
		if f := strings.Fields(line); len(f) > 1 && slices.Contains(f[1:], own) {
			names = append(names, f[1:]...)
		}
	}
	return names
}

// good reports whether a Host header names this node. That is an IP address, one of its names, or a name
// without a dot, which no page on the Internet has.
func (n hostNames) good(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.Trim(host, "[]"), ".")
	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	return slices.ContainsFunc(n, func(name string) bool { return strings.EqualFold(name, host) })
}

// only refuses the requests of browsers that use another name.
func (n hostNames) only(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, browser := r.Header["Accept-Language"]; browser && !n.good(r.Host) {
			http.Error(w, fmt.Sprintf("%q is not known as a name of this node: ask by its address, or add the name to the node's line in %s, then systemctl restart trinas",
				r.Host, hostsFile), http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// renamedHost returns the host's name if it differs from its node's, or "".
func renamedHost(node string) string {
	if host := pve.HostName(); !strings.EqualFold(host, node) {
		return host
	}
	return ""
}
