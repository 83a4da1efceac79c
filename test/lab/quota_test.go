package lab

import (
	"strings"
	"testing"
	"time"
)

// Goal: beside a node of the last release, df works. A quota, the trash and restore points are
// refused with that node's name. Once all are upgraded they can be set, and such a node can no longer join.
func TestQuota_OlderNode(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, release020), currentProgram(t)
	u := newPlay(t, 3*time.Minute, Options{Nodes: 3})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	n2.binary, n3.binary = old, old
	u.startAll(n1, n2, n3)
	u.says(n1, 0, "trinas join", "init", "--name", "lab", "--node", "n1")
	// The older node could not report the content of a volume that only it keeps.
	u.says(n1, 0, "Only n1 keeps it", "volume", "create", "v", "--no-trash")
	u.must(n2.Join(u.ctx, n1))
	u.says(n1, 0, "", "volume", "create", "later")
	u.says(n1, 0, "v: 0 B used", "df")
	u.says(n1, 1, "node n2 is of an older version", "volume", "set", "v", "--quota", "1G")
	u.says(n1, 1, "node n2 is of an older version", "volume", "set", "v", "--trash", "3d")
	u.says(n1, 1, "node n2 is of an older version", "protect", "v", "--keep", "daily=7")
	u.says(n1, 1, "node n2 is of an older version", "mirror", "offer", "v")

	u.kill(n2)
	n2.binary = now
	u.must(n2.Start(u.ctx))
	u.comesToSay(n1, "connected 2 of 2")
	u.says(n1, 0, "may use up to 1.0 GiB", "volume", "set", "v", "--quota", "1G")
	u.comesToSay(n2, "(quota 1.0 GiB)")
	if err := n3.Join(u.ctx, n1); err == nil || !strings.Contains(err.Error(), "knows no quotas") {
		t.Errorf("the older node joins: %v", err)
	}
	u.says(n1, 0, "keeps removed disks for 3d", "volume", "set", "v", "--trash", "3d")
	if err := n3.Join(u.ctx, n1); err == nil || !strings.Contains(err.Error(), "knows no trash") {
		t.Errorf("the older node joins: %v", err)
	}
}
