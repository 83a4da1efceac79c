package sim

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// stateFiles hold the cluster's state on each node.
var stateFiles = []string{"cluster/state-2", "cluster/state"}

// spoil makes one of a node's files of no use while the node is down: gone, or with one byte changed.
func (c *Cluster) spoil(node uint64, name string, gone bool) {
	c.t.Helper()
	if err := c.trySpoil(node, name, gone); err != nil {
		c.t.Fatalf("spoil %s of node %d: %v", name, node, err)
	}
}

func (c *Cluster) trySpoil(node uint64, name string, gone bool) error {
	fsys := c.nodes[node-1].disk.FS()
	if gone {
		return errors.Join(fsys.Remove(name), fsys.SyncDir("cluster"))
	}
	content, err := content(fsys, name)
	if err != nil {
		return err
	}
	content[len(content)/2] ^= 1
	return overwrite(fsys, name, content)
}

func content(fsys disk.FS, name string) ([]byte, error) {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, info.SizeBytes)
	if _, err := file.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// overwrite makes content what a file holds, durably.
func overwrite(fsys disk.FS, name string, content []byte) error {
	file, err := fsys.Open(name, disk.ReadWrite)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(content, 0)
	return errors.Join(err, file.Truncate(int64(len(content))), file.Sync(), file.Close())
}

// tree returns what is below a directory, with a digest of each file.
func tree(t *testing.T, fsys disk.FS, dir string) string {
	t.Helper()
	var out strings.Builder
	names, err := fsys.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		name = strings.TrimPrefix(dir+"/"+name, "./")
		if info, err := fsys.Stat(name); err != nil {
			t.Fatal(err)
		} else if info.Dir {
			fmt.Fprintf(&out, "%s/\n%s", name, tree(t, fsys, name))
			continue
		}
		b, err := content(fsys, name)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&out, "%s %x\n", name, sha256.Sum256(b))
	}
	return out.String()
}

// Goal: one file with the cluster's state that is lost or damaged costs a node nothing: it starts, says so once, takes part as
// before, its volume's data included, and after a moment the other file may be lost. On the node that made the cluster and on
// one that joined.
func TestCluster_StateFileSpoilt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var said atomic.Int32
		c := New(t, 81, 3, often, func(o *replica.Options) { o.Log = slog.New(counter{event: "cluster-file-bad", lines: &said}) })
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 4, 0)
		time.Sleep(3 * time.Second)
		want := int32(0)
		for round := range 8 { // in turns, so that each lives by what the last round has repaired
			node, name, gone := uint64(round/2%2+1), stateFiles[round%2], round < 4
			c.Crash(node)
			c.spoil(node, name, gone)
			before, err := c.nodes[node-1].disk.FS().List("log")
			if err != nil {
				t.Fatal(err)
			}
			c.Start(node)
			want++
			time.Sleep(time.Second)
			if said.Load() != want {
				t.Errorf("round %d: said %d times, want %d", round, said.Load(), want)
			}
			if after, _ := c.nodes[node-1].disk.FS().List("log"); len(after) < len(before) {
				t.Errorf("round %d: the log had %v, and has %v", round, before, after)
			}
			c.waitUpToDate(vol)
			c.writeSlots(node, vol, f, 4, round)
			c.equalDigests(vol)
		}
		c.Crash(1)
		c.Start(1)
		time.Sleep(time.Second)
		if said.Load() != want {
			t.Errorf("said %d times in the end, want %d: nothing is wrong any more", said.Load(), want)
		}
	})
}

// Goal: a node that has lost both files does not start, changes nothing, and says what is wrong and what to do; doing that
// gives the volume its three replicas back. The others continue meanwhile.
func TestCluster_StateLost(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(c *Cluster, node uint64){
		"both gone": func(c *Cluster, node uint64) {
			c.spoil(node, stateFiles[0], true)
			c.spoil(node, stateFiles[1], true)
		},
		"both damaged": func(c *Cluster, node uint64) {
			c.spoil(node, stateFiles[0], false)
			c.spoil(node, stateFiles[1], false)
		},
		"one gone, one damaged": func(c *Cluster, node uint64) {
			c.spoil(node, stateFiles[0], true)
			c.spoil(node, stateFiles[1], false)
		},
		"one gone, one much too old": func(c *Cluster, node uint64) {
			c.spoil(node, stateFiles[0], true)
			fsys := c.nodes[node-1].disk.FS()
			b, err := content(fsys, stateFiles[1])
			if err == nil {
				_, body, _ := bytes.Cut(b, []byte("\n"))
				body = regexp.MustCompile(`"index": \d+`).ReplaceAll(body, []byte(`"index": 1`))
				sum := sha256.Sum256(body)
				err = overwrite(fsys, stateFiles[1], []byte(hex.EncodeToString(sum[:])+"\n"+string(body)))
			}
			if err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 82, 3, often)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.writeSlots(1, vol, f, 4, 0)
				time.Sleep(3 * time.Second)
				const bad = 3
				c.Crash(bad)
				spoil(c, bad)
				fsys := c.nodes[bad-1].disk.FS()
				before := tree(t, fsys, ".")
				for range 2 { // systemd tries again
					err := c.open(bad)
					if err == nil {
						t.Fatal("it has started")
					}
					for _, part := range []string{stateFiles[0], stateFiles[1], "trinas node replace node3,", "trinas wipe"} {
						if !strings.Contains(err.Error(), part) && !(strings.Contains(name, "too old") && part == stateFiles[1]) {
							t.Errorf("%q does not say %q", err, part)
						}
					}
				}
				after := tree(t, fsys, ".")
				if strings.Contains(name, "both gone") || strings.Contains(name, "too old") { // whether the log has anything is asked then, and so it is opened
					log := regexp.MustCompile(`(?m)^log/.*\n`)
					before, after = log.ReplaceAllString(before, ""), log.ReplaceAllString(after, "")
				}
				if before != after {
					t.Errorf("before:\n%safter:\n%s", before, after)
				}
				c.writeSlots(1, vol, f, 4, 20)
				if err := replica.Wipe(fsys); err != nil {
					t.Fatal(err)
				}
				if left := tree(t, fsys, "."); left != "" {
					t.Errorf("the wiped disk has\n%s", left)
				}
				token, err := c.Node(2).ReplaceToken(context.Background(), "node3")
				if err != nil {
					t.Fatal(err)
				}
				c.JoinThrough(2, "node3", token)
				c.wait("the replacement", func() bool {
					return c.replicas(vol) == "node1:UpToDate node2:UpToDate node3:UpToDate" && len(c.Node(1).Status(context.Background()).Nodes) == 3
				})
				c.equalDigests(vol)
				c.Crash(2)
				c.writeSlots(4, vol, f, 4, 40)
			})
		})
	}
}

// Goal: the node that made the cluster is never taken for a new one, also when it has lost the files before its log had anything.
func TestCluster_StateLostAtFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Cluster{t: t, Net: newNetwork(83), seed: 83, start: time.Now()}
		m := c.machine()
		if _, err := replica.Init(m.opt, "sim", "node1"); err != nil {
			t.Fatal(err)
		}
		for _, name := range stateFiles {
			c.spoil(1, name, true)
		}
		if err := c.open(1); err == nil || !strings.Contains(err.Error(), "cluster/state") {
			t.Errorf("it has started without its state: %v", err)
		}
	})
}
