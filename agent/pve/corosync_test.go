package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"
)

const corosyncConf = `logging {
  debug: off
}

nodelist {
  node {
    name: pve-b
    nodeid: 10
    ring0_addr: 192.0.2.2
  }
  # node {
  node {
    ring1_addr: 2001:db8::1
    name: PVE-a
    nodeid: 2
    quorum_votes: 1
    ring0_addr: pve-a-corosync
  }
  node{
    nodeid : 5
    ring0_addr: old
  }
}

quorum {
  device {
    model: net
    net {
      algorithm: ffsplit
      TIE
    }
    votes: 1
  }
  provider: corosync_votequorum
}
`

// Goal: nodes come in the order of the QDevice's tie-breaker, with their links, also through the proxy and from a file that was saved on Windows.
func TestCorosync(t *testing.T) {
	d := folder(t, "pve-a")
	if _, err := d.Corosync(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a cluster: %v", err)
	}
	for tie, want := range map[string]string{
		"": "PVE-a old pve-b", "tie_breaker: lowest": "PVE-a old pve-b", "tie_breaker: highest": "pve-b old PVE-a",
		"tie_breaker: 5": "old PVE-a pve-b", "# tie_breaker: 5": "PVE-a old pve-b",
	} {
		text := strings.Replace(corosyncConf, "TIE", tie, 1)
		for _, text := range []string{text, "\uFEFF" + strings.ReplaceAll(text, "\n", "\r\n")} {
			write(t, d, map[string]string{"corosync.conf": text})
			c, err := open(t, d).Corosync()
			var names []string
			for _, n := range c.Nodes {
				names = append(names, n.Name)
			}
			if got := strings.Join(names, " "); err != nil || got != want {
				t.Errorf("%q: %s, %v; want %s", tie, got, err, want)
			}
			if got := fmt.Sprint(c.Node("pve-a").Addresses); got != "[2001:db8::1 pve-a-corosync]" {
				t.Errorf("links: %s", got)
			}
		}
	}
}

// Goal: no mix of the file's lines makes the parser fail or invent an address.
func TestCorosync_Shuffled(t *testing.T) {
	rng, lines := rand.New(rand.NewPCG(34, 1)), strings.SplitAfter(corosyncConf, "\n")
	for range 2000 {
		a, b := rng.IntN(len(lines)), rng.IntN(len(lines))
		lines[a], lines[b] = lines[b], lines[a]
		for _, n := range parseCorosync(strings.Join(lines, "")).Nodes {
			for _, addr := range n.Addresses {
				if !strings.Contains(corosyncConf, "_addr: "+addr+"\n") {
					t.Fatalf("address %q from %q", addr, lines)
				}
			}
		}
		if rng.IntN(4) == 0 {
			lines = strings.SplitAfter(corosyncConf, "\n")
		}
	}
}
