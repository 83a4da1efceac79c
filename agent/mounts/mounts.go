// Package mounts reads this machine's mount table, and identifies the mounts that this node's agent
// serves.
//
// It must never access a mounted file system, because an access to a volume waits for the agent.
//
// Floor 0.
package mounts

import (
	"fmt"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// Mount is one line of /proc/self/mounts (proc_pid_mounts(5)).
type Mount struct {
	Source, Dir, Type string
	Options           []string
}

// Read returns all mounts of this process's namespace, in the order in which they were made. root is / but for tests.
func Read(root string) ([]Mount, error) {
	raw, err := os.ReadFile(filepath.Join(root, "proc/self/mounts"))
	if err != nil {
		return nil, err
	}
	var out []Mount
	for line := range strings.Lines(string(raw)) {
		// One blank between fields: other white space is a name's own, and not escaped.
		if f := strings.Split(strings.TrimSuffix(line, "\n"), " "); len(f) >= 4 {
			out = append(out, Mount{Source: Unescape(f[0]), Dir: Unescape(f[1]), Type: Unescape(f[2]), Options: strings.Split(f[3], ",")})
		}
	}
	return out, nil
}

// Unescape undoes what the kernel does to blanks, tabs, line ends, backslashes and # in its tables of mounts: \ and three octal digits
// (fs/proc_namespace.c).
func Unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// Option is the value of an option, "" when it is not there.
func (m Mount) Option(name string) string {
	for _, o := range m.Options {
		if value, ok := strings.CutPrefix(o, name+"="); ok {
			return value
		}
	}
	return ""
}

// Own tells whether it is a volume from this node's NFS server, which listens at these addresses: another server of this machine has another port.
func (m Mount) Own(addresses []string) bool {
	if m.Type != "nfs" && m.Type != "nfs4" {
		return false
	}
	host, _, ok := strings.CutLast(m.Source, ":/")
	if !ok {
		return false
	}
	host = strings.Trim(host, "[]")
	for _, text := range addresses {
		a, err := netip.ParseAddrPort(text)
		if err != nil {
			continue
		}
		port := m.Option("port")
		if port != fmt.Sprint(a.Port()) && (port != "" || a.Port() != 2049) {
			continue
		}
		ip, err := netip.ParseAddr(host)
		if host == "localhost" || err == nil && (ip == a.Addr() || ip.IsLoopback() && a.Addr().IsUnspecified()) {
			return true
		}
	}
	return false
}

// InVolume tells which volume of this node's NFS server has a file, and its path from that one's root.
func InVolume(all []Mount, addresses []string, file string) (volume, inside string, ok bool) {
	var top Mount // a later one hides what it is mounted over
	for _, m := range all {
		if rest, below := strings.CutPrefix(file, strings.TrimSuffix(m.Dir, "/")+"/"); below {
			top, inside = m, rest
		}
	}
	if !top.Own(addresses) {
		return "", "", false
	}
	return strings.Cut(path.Join(top.Source[strings.LastIndex(top.Source, ":/")+2:], inside), "/")
}
