package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"time"

	"trinas/test/e2e/ask"
)

const (
	filesBytes   = 96 << 20 // of the disk with files
	downtimeGoal = 300 * time.Millisecond
)

// play is the whole scenario.
func (s *scenario) play() error {
	n1, n2 := s.nodes[0], s.nodes[1]
	if err := n1.host().MakeDirs(s.ctx, "/"+s.volume, "images", "100"); err != nil {
		return err
	}
	if err := errors.Join(s.create("work", diskBytes), s.create("backup", grownBytes), s.create("mirror", grownBytes), s.formatted("files", filesBytes)); err != nil {
		return err
	}
	g, err := s.boot(n1, options{file: true}, "", "work")
	if checks.Report("a guest works, its disk is a file", err) != nil {
		return err
	}
	if err := g.outage("as a file: the primary is killed", "n2", "kill", "n2"); err != nil {
		return err
	}
	if err := g.travel(n2, s.nodes[2], n2, n1); err != nil {
		return err
	}
	lastSnapshot, err := g.snapshots()
	if err != nil {
		return err
	}
	if g, err = g.rollBack(lastSnapshot); err != nil {
		return err
	}
	if err := g.end(); err != nil {
		return err
	}
	if g, err = s.again(n1, options{}, "files"); checks.Report("it starts again", err) != nil {
		return err
	}
	if err := g.outages("plain"); err != nil {
		return err
	}
	if err := checks.Report("fstrim gives room back on every node", g.trims()); err != nil {
		return err
	}
	if err := checks.Report("the disk grows, and the guest uses the new part", g.grows()); err != nil {
		return err
	}
	if err := g.check("grown"); err != nil {
		return err
	}
	if err := g.jobs(); err != nil {
		return err
	}
	if err := g.end(); err != nil {
		return err
	}
	for _, v := range []struct {
		name string
		opt  options
	}{{"iothread", options{iothread: true}}, {"no write cache", options{through: true}}} {
		if g, err = s.again(n1, v.opt); checks.Report(v.name+": the guest starts again", err) != nil {
			return err
		}
		if err := g.outages(v.name); err != nil {
			return err
		}
		if v.opt.iothread {
			if err := g.end(); err != nil {
				return err
			}
		}
	}
	return s.fence(g, n2)
}

// travel moves the guest live from node to node.
func (g *guest) travel(nodes ...*node) error {
	for _, to := range nodes {
		downtime, err := g.move(to)
		if checks.Report("it moves to "+to.Name+" live, with its disk over NBD", err) != nil {
			return err
		}
		if downtime >= downtimeGoal {
			err = fmt.Errorf("QEMU reports %v", downtime)
		}
		checks.Report("the downtime is under "+downtimeGoal.String(), err)
	}
	return g.check("moved")
}

// again boots a guest from what the last one has left.
func (s *scenario) again(n *node, opt options, more ...string) (*guest, error) {
	copied, err := s.copy(n, "work")
	if err != nil {
		return nil, err
	}
	return s.boot(n, opt, copied, append([]string{"work"}, more...)...)
}

// check compares the first disk, read through the third node.
func (g *guest) check(name string) error {
	return checks.Report(name+": the disk has every byte that it should", g.paused(func() error { return g.same("work") }))
}

// same compares a disk, read through the third node, with what the guest has written to its own.
func (g *guest) same(disk string) error {
	copied, err := g.copy(g.nodes[2], disk)
	if err != nil {
		return err
	}
	return g.compare(copied)
}

// paused does something while no step is under way.
func (g *guest) paused(do func() error) error {
	if err := g.tell("pause"); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return g.resume()
}

// outages ends agents under the guest, which is on n1.
func (g *guest) outages(name string) error {
	for _, o := range []struct{ what, primary, word, victim string }{
		{"its node's agent is killed", "n2", "kill", "n1"},
		{"its node's agent is stopped and started", "n2", "stop", "n1"},
		{"the primary is killed", "n2", "kill", "n2"},
		{"its node's agent is killed, the primary", "n1", "kill", "n1"},
	} {
		if err := g.outage(name+": "+o.what, o.primary, o.word, o.victim); err != nil {
			return err
		}
	}
	return g.check(name)
}

// outage reports one, and how long the guest has waited.
func (g *guest) outage(check, primary, word, victim string) error {
	if err := checks.Report(check, g.strike(primary, word, victim)); err != nil {
		return err
	}
	fmt.Printf("= longest step of the guest: %d ms\n", g.longest.Milliseconds())
	return nil
}

func (g *guest) strike(primary, word, victim string) error {
	if _, err := g.runner.Ask("primary", primary); err != nil {
		return err
	}
	if err := g.goesOn(); err != nil {
		return err
	}
	g.measure()
	if _, err := g.runner.Ask(word, victim); err != nil {
		return err
	}
	if victim != g.node.Name { // others serve the guest meanwhile
		if err := g.goesOn(); err != nil {
			return err
		}
	}
	if _, err := g.runner.Ask("start", victim); err != nil {
		return err
	}
	return g.goesOn()
}

// trims has the guest delete files and discard what is free.
func (g *guest) trims() error {
	if err := g.tell("fill"); err != nil {
		return err
	}
	const deleted = (files - 1) * fileBytes
	return g.paused(func() error { // else the volume's used space changes by other writes too
		before, data, err := g.room()
		if err != nil {
			return err
		}
		if err := g.tell("trim"); err != nil {
			return err
		}
		var after []uint64
		var left int64
		err = ask.Await(g.ctx, waitTimeout, "every node to use less", func() (bool, error) { // secondaries follow
			after, left, err = g.room()
			for i := range after {
				if after[i]+deleted > before[i]+slack {
					return false, err
				}
			}
			return true, err
		})
		fmt.Printf("= %d MiB deleted; used on n1, n2, n3: %v MiB, then %v; data in the map: %d MiB, then %d\n",
			deleted>>20, mib(before), mib(after), data>>20, left>>20)
		if err == nil && left+deleted > data+slack {
			err = fmt.Errorf("qemu-img map shows %d bytes of data, and %d before", left, data)
		}
		return err
	})
}

// slack is what ext4 writes of its own meanwhile.
const slack = 1 << 20

func mib(bytes []uint64) (out []uint64) {
	for _, b := range bytes {
		out = append(out, b>>20)
	}
	return out
}

// room is what the volume uses on each node, and how much of the second disk is no hole.
func (g *guest) room() (used []uint64, data int64, err error) {
	for _, n := range g.nodes {
		volumes, err := n.agent.Volumes(g.ctx)
		if err != nil {
			return nil, 0, err
		}
		for _, v := range volumes {
			if v.Name == g.volume {
				used = append(used, v.UsedBytes)
			}
		}
	}
	uri, err := g.uri(g.node, "files")
	if err != nil {
		return nil, 0, err
	}
	out, err := exec.CommandContext(g.ctx, "qemu-img", "map", "--output=json", "-f", "raw", uri).Output()
	if err != nil {
		return nil, 0, fmt.Errorf("qemu-img map: %w", err)
	}
	var parts []struct {
		Length int64
		Data   bool
	}
	err = json.Unmarshal(out, &parts)
	for _, p := range parts {
		if p.Data {
			data += p.Length
		}
	}
	return used, data, err
}

// grows makes the first disk larger as the plugin and Proxmox do.
func (g *guest) grows() error {
	n := g.node
	if _, err := n.host().Output(g.ctx, "qemu-img", "resize", "-q", "-f", "raw", g.url(n, "work"), strconv.Itoa(grownBytes)); err != nil {
		return err
	}
	if _, err := n.agent.Reopen(g.ctx, g.volume, path("work")); err != nil {
		return err
	}
	var said string
	if err := g.machine.Do("human-monitor-command", object{"command-line": `qemu-io e0 "read -q 0 512"`}, &said); err != nil || said != "" {
		return fmt.Errorf("QEMU reads a sector: %s: %w", said, err)
	}
	if err := g.machine.Do("block_resize", object{"node-name": "drive0", "size": grownBytes}, nil); err != nil {
		return err
	}
	g.disk = append(g.disk, make([]byte, grownBytes-len(g.disk))...)
	g.workers = append(g.workers, newSteps(g.run, workers))
	g.at[workers] = time.Now()
	if err := g.tell("grow " + strconv.Itoa(grownBytes)); err != nil {
		return err
	}
	return g.goesOn()
}

// jobs are those of a backup, and of a disk that is moved.
func (g *guest) jobs() error {
	if err := g.activate(g.node, "backup", "mirror"); err != nil {
		return err
	}
	return errors.Join(
		checks.Report("a backup has the disk of when it began", g.backup()),
		checks.Report("a mirror takes the disk's place", g.mirror("m", "f0", "mirror")),
		checks.Report("and the disk that of the mirror", g.mirror("w", "fm", "work")),
		g.deactivate(g.node, "backup", "mirror"),
	)
}

func (g *guest) backup() error {
	if err := g.add("b", "backup"); err != nil {
		return err
	}
	var was []byte
	err := g.paused(func() error { // only to know what has to be in it
		was = slices.Clone(g.disk)
		return g.begin("blockdev-backup", object{"device": "drive0", "target": "fb", "sync": "full"})
	})
	if err != nil {
		return err
	}
	begun := g.steps
	if err := g.finish(nil); err != nil {
		return err
	}
	fmt.Printf("= steps of the guest meanwhile: %d\n", g.steps-begun)
	copied, err := g.copy(g.nodes[2], "backup")
	if err != nil {
		return err
	}
	return compare(copied, was, was)
}

// mirror copies the disk that the guest has, by the node given, to another one, and has the guest go on there.
func (g *guest) mirror(name, node, disk string) error {
	if err := g.add(name, disk); err != nil {
		return err
	}
	if err := g.begin("blockdev-mirror", object{"device": "drive0", "target": "f" + name, "replaces": node, "sync": "full"}); err != nil {
		return err
	}
	err := g.finish(func() error {
		if err := g.goesOn(); err != nil {
			return err
		}
		return g.machine.Do("job-complete", object{"id": "job"}, nil)
	})
	if err != nil {
		return err
	}
	if err := g.goesOn(); err != nil {
		return err
	}
	return g.paused(func() error { return g.same(disk) })
}
