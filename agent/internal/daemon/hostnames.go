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

// hostNames are the full names by which browsers may ask this node over HTTP where nobody has to log in. A web page anywhere can have its own name lead
// to this node's address, and the browser that shows it then reads what is here (DNS rebinding); but it asks by that page's name. Prometheus and
// curl may ask by any name: unlike browsers, whatever a page's scripts do, they send no Accept-Language (Fetch, HTTP-network-or-cache fetch).
type hostNames []string

const hostsFile = "/etc/hosts"

// ownNames are this machine's name, and those that the file hosts (hosts(5)) has beside it.
func ownNames(hosts string) hostNames {
	own, err := os.Hostname()
	if err != nil {
		return nil
	}
	names := hostNames{own}
	b, _ := os.ReadFile(hosts) // without it the name alone holds
	for line := range strings.Lines(string(b)) {
		line, _, _ = strings.Cut(line, "#")
		if f := strings.Fields(line); len(f) > 1 && slices.Contains(f[1:], own) {
			names = append(names, f[1:]...)
		}
	}
	return names
}

// good reports whether a Host header names this node: by an address, or by a name that is its own or has no dot, as no page's on the Internet.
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

// only refuses browsers' requests by other names.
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
