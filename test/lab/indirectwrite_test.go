package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// restore makes a file by large writes, and returns its content. After the first 4 MiB, they are all in flight at once.
func (u *play) restore(n *Node, name string) (all []byte) {
	u.t.Helper()
	var writes sync.WaitGroup
	errs := make([]error, 12)
	for i := range errs {
		piece, off := bytes.Repeat([]byte{byte('a' + i)}, 1<<20), int64(len(all))
		all = append(all, piece...)
		writes.Go(func() {
			f := n.File("v", name, i == 0)
			defer f.Close()
			errs[i] = f.Write(u.ctx, piece, off)
		})
		if i < 4 {
			writes.Wait()
		}
	}
	writes.Wait()
	u.must(errors.Join(errs...))
	return all
}

func (u *play) hasIndirectEntries(n *Node) bool {
	u.t.Helper()
	identity, err := os.ReadFile(filepath.Join(n.DataDir(), "node.json"))
	u.must(err)
	return strings.Contains(string(identity), `"format": 3`)
}

// Goal: no write is indirect while an upgrade may be undone. A node of the first release that is there later gets whole entries, also of receipts, and
// that release refuses a directory that has some. Rescue reads it. Method: real agents; n3 logs all, and so can go back.
func TestIndirectWrites_OlderNode(t *testing.T) {
	t.Parallel()
	old := programAt(t, firstRelease)
	now := currentProgram(t)
	u := newPlay(t, 3*time.Minute, Options{Binary: old})
	ctx, l := u.ctx, u.lab
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	restart := func(n *Node, binary, config string) {
		u.kill(n)
		n.binary, n.config = binary, config
		u.must(n.configure())
		u.must(n.Start(ctx))
	}
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	restart(n1, now, "")
	restart(n2, now, "")
	u.allUpToDate()
	if u.restore(n1, "mixed"); u.hasIndirectEntries(n1) || u.hasIndirectEntries(n2) {
		t.Error("there are receipts before all are upgraded")
	}
	restart(n3, now, "[log]\nlarge_once = false\n")
	tries := 0
	u.must(n1.Await(ctx, "receipts", func(context.Context) (bool, error) {
		tries++
		u.allUpToDate()
		u.restore(n1, fmt.Sprint("upgraded", tries))
		return u.hasIndirectEntries(n1) && u.hasIndirectEntries(n2), nil
	}))

	u.says(n3, 2, "does not know log.large_once", prepareDowngrade(n3, "0.1.0")...) // the restart removes that line
	u.kill(n3)
	want := u.restore(n1, "missed")
	restart(n1, now, "") // no entry is in memory any more
	restart(n2, now, "")
	restart(n3, old, "")
	u.allUpToDate()
	u.allCaughtUp()
	stopAll(ctx, l, syscall.SIGKILL)
	for _, n := range l.Nodes {
		dir := filepath.Join(t.TempDir(), "copy")
		out, err := exec.CommandContext(ctx, now, "rescue", "copy", "--uncommitted", n.DataDir(), "v", dir).CombinedOutput()
		if got, _ := os.ReadFile(filepath.Join(dir, "missed")); err != nil || !bytes.Equal(got, want) {
			t.Errorf("rescue from %s gives %d other bytes: %v: %s", n.Name, len(got), err, out)
		}
	}
	n1.binary = old
	u.must(n1.Launch(ctx))
	if _ = n1.Wait(ctx); !strings.Contains(u.logs(n1), "install the trinas version that wrote it") {
		t.Errorf("the first release, with receipts:\n%s", u.logs(n1))
	}
}
