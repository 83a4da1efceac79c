package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// manualStep is a command in a console block of the manual.
type manualStep struct {
	heading string // of its section
	node    string // from its prompt
	command string
	output  string // the first line that the page shows, if any
}

// readManual returns the commands that have a prompt in a page of docs/.
func readManual(t *testing.T, name string) (steps []manualStep) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("../../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	prompt := regexp.MustCompile(`^(n\d)# (.+)`)
	heading, afterPrompt := "", false
	for line := range strings.Lines(string(page)) {
		line = strings.TrimSpace(line)
		m := prompt.FindStringSubmatch(line)
		switch {
		case m != nil:
			steps = append(steps, manualStep{heading: heading, node: m[1], command: m[2]})
		case strings.HasPrefix(line, "## "):
			heading = line[3:]
		case afterPrompt && line != "```":
			steps[len(steps)-1].output = strings.TrimSuffix(line, " ...") // the page may shorten it
		}
		afterPrompt = m != nil
	}
	if len(steps) == 0 {
		t.Fatalf("%s has no command with a prompt", name)
	}
	return steps
}

// manualReader types the manual's commands on the nodes of a lab.
type manualReader struct {
	*play
	token string // the last one that a command printed
}

// follow runs the steps. The lab has no systemd and no disks, so their commands are imitated.
func (r *manualReader) follow(steps []manualStep) {
	for _, s := range steps {
		n := r.lab.Node(s.node)
		for command := range strings.SplitSeq(s.command, " && ") {
			r.t.Logf("%s# %s", s.node, command)
			switch program, _, _ := strings.Cut(command, " "); {
			case strings.HasSuffix(command, " --dir /srv/trinas/log"):
				r.must(os.Mkdir(filepath.Join(n.DataDir(), "log"), 0o700))
			case strings.HasPrefix(command, "trinas prepare "): // test/hosts runs it
				r.must(os.Mkdir(n.DataDir(), 0o700))
			case program == "trinas":
				r.trinas(n, command, s.output)
			case command == "systemctl stop trinas.socket trinas.service":
				r.stopNodes(n)
			case command == "systemctl start trinas":
				r.startAll(n)
			case command == "reboot":
				r.stopNodes(n)
				r.startAll(n)
			case command == "umount /srv/trinas":
				r.must(os.RemoveAll(n.DataDir()))
			case command == "umount --lazy /srv/trinas/log": // the agent has left the failed device before
				r.stopNodes(n)
				r.must(os.RemoveAll(filepath.Join(n.DataDir(), "log")))
				r.startAll(n)
				r.trinas(n, "trinas health", "WARNING   node "+n.Name+" runs without its data disk")
			case program != "umount":
				r.t.Fatalf("%s: the test cannot imitate %q", s.heading, command)
			}
		}
	}
}

// erase makes stopped nodes new machines.
func (r *manualReader) erase(nodes ...*Node) {
	for _, n := range nodes {
		r.must(os.RemoveAll(n.DataDir()))
		r.must(os.RemoveAll(n.stateDir()))
		r.must(os.Mkdir(n.DataDir(), 0o700))
		r.must(os.RemoveAll(filepath.Join(n.Dir, "trinas.auto.toml"))) // from trinas node move-data
	}
}

// trinas runs one command, which must print the line that the page shows. A reader repeats
// "trinas health" until the cluster has settled, and so does this.
func (r *manualReader) trinas(n *Node, command, want string) {
	token := regexp.MustCompile(`trinas1\.\S+`)
	command = strings.ReplaceAll(token.ReplaceAllString(command, r.token), "192.0.2.", "10.77.0.")
	command = strings.NewReplacer("/srv/trinas", n.DataDir(), "/srv/nvme", filepath.Join(n.Dir, "nvme")).Replace(command)
	args := strings.Fields(command)[1:]
	if args[0] == "wipe" || slices.Contains(args, "move-data") {
		args = append(args, "--config", n.configFile())
	}
	if command == "trinas volume rebalance" { // the page's nodes are nearly full, and the lab's share one disk
		want = "No move would even out the free space"
	}
	// These exit with an error, as the page says: a bad verdict, and a question that is not answered.
	fails := strings.HasPrefix(want, "CRITICAL") || strings.HasPrefix(want, "WARNING") ||
		slices.Contains(args, "survive") && !slices.Contains(args, "--yes")
	// Addresses, tokens, paths and sizes differ from run to run.
	varying := regexp.MustCompile(`trinas1\.\S+|\S*/\S+/\S+|\b\d[\d.:]*( [KMG]?i?B\b)?`)
	run := func(ctx context.Context) (bool, error) {
		out, err := n.CLI(ctx, args...)
		text := string(out)
		if err != nil {
			text += err.Error()
		}
		if found := token.FindString(text); found != "" {
			r.token = found
		}
		if (err != nil) != fails || !strings.Contains(varying.ReplaceAllString(text, "_"), varying.ReplaceAllString(want, "_")) {
			return false, fmt.Errorf("%s# %s\n%s\nthe manual shows: %s", n.Name, command, text, want)
		}
		return true, nil
	}
	if args[0] == "health" || args[0] == "status" {
		r.must(n.Await(r.ctx, "the documented state", func(ctx context.Context) (bool, error) {
			time.Sleep(20 * PollInterval) // each attempt starts a process
			return run(ctx)
		}))
		return
	}
	_, err := run(r.ctx)
	r.must(err)
}

// Goal: an admin who types the commands of the installation and maintenance pages gets the output
// that they show, and keeps the data. Method: real agents. One cluster goes through all pages.
func TestManual(t *testing.T) {
	t.Parallel()
	r := &manualReader{play: newPlay(t, 3*time.Minute, Options{Nodes: 4, StateDir: true})}
	n1, n2, n3 := r.lab.Nodes[0], r.lab.Nodes[1], r.lab.Nodes[2]
	install := readManual(t, "installation.md")
	witness := slices.IndexFunc(install, func(s manualStep) bool { return s.heading == "Two nodes and a witness" })
	if witness < 0 {
		t.Fatal("installation.md has no section on a witness")
	}
	r.startAll(r.lab.Nodes...)
	r.follow(install[:witness])
	f := n1.File("vms", "data", true)
	r.must(f.Write(r.ctx, r.content(0), 0))
	f.Close()

	for _, page := range []string{"power.md", "nodes.md", "replace-disk.md"} {
		r.follow(readManual(t, page))
	}
	r.stopNodes(n2, n3)
	lost := readManual(t, "lost-majority.md")
	rejoin := slices.IndexFunc(lost, func(s manualStep) bool { return s.command == "trinas token" })
	if rejoin < 0 {
		t.Fatal("lost-majority.md lets no node join")
	}
	r.follow(lost[:rejoin])
	r.erase(n2, n3)
	r.startAll(n2, n3)
	r.follow(lost[rejoin:])
	f = n3.File("vms", "data", false)
	got, err := f.Read(r.ctx, len(r.content(0)), 0)
	f.Close()
	if err != nil || !slices.Equal(got, r.content(0)) {
		t.Errorf("the file has not survived: %v", err)
	}

	r.stopAll()
	r.erase(n1, n2, n3)
	r.startAll(n1, n2, n3)
	r.follow(install[witness:])
}
