package cli

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/daemon"
	"trinas/replica"
)

// reportFiles has the contents of a report's files, by their paths below its top directory.
type reportFiles map[string]string

func unpackReport(t *testing.T, packed string) reportFiles {
	t.Helper()
	unzipped, err := gzip.NewReader(strings.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	files := reportFiles{}
	for archive := tar.NewReader(unzipped); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		} else if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(archive)
		if err != nil {
			t.Fatal(err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(content)
	}
}

func runReport(t *testing.T, args ...string) reportFiles {
	t.Helper()
	packed, err := clitest.Run(t, append([]string{"report", "-"}, args...)...)
	if err != nil {
		t.Fatal(err)
	}
	return unpackReport(t, packed)
}

// mustHave checks that a file matches regular expressions.
func (r reportFiles) mustHave(t *testing.T, name string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(r[name]) {
			t.Errorf("%s lacks %q:\n%.2000s\nindex: %.2000s", name, pattern, r[name], r["index.txt"])
		}
	}
}

func (r reportFiles) mustLack(t *testing.T, secrets []string) {
	t.Helper()
	for name, content := range r {
		for line := range strings.Lines(content) {
			if i := slices.IndexFunc(secrets, func(s string) bool { return strings.Contains(line, s) }); i >= 0 {
				t.Errorf("%s has the secret %q: %s", name, secrets[i], line)
			}
		}
	}
}

func plantFile(t *testing.T, name, content string) string {
	t.Helper()
	if err := os.WriteFile(name, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
	return name
}

// fakeHostPrograms replaces the programs that a report runs. journalctl prints the given entries.
func fakeHostPrograms(t *testing.T, entries ...map[string]any) {
	t.Helper()
	dir := t.TempDir()
	var journal strings.Builder
	for _, e := range entries {
		if err := json.NewEncoder(&journal).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	plantFile(t, filepath.Join(dir, "journalctl"), "#!/bin/sh\ncat "+plantFile(t, filepath.Join(dir, "entries"), journal.String()))
	for _, name := range []string{"systemctl", "df", "zpool", "pveversion"} {
		plantFile(t, filepath.Join(dir, name), "#!/bin/sh\necho output of "+name)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// fakeJournalSocket runs journalctl for each connection to a socket, as trinas-journal.socket does.
func fakeJournalSocket(t *testing.T) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "j.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	t.Setenv("TRINAS_JOURNAL_SOCKET", socket)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			cmd := exec.Command("journalctl")
			cmd.Stdout = conn
			_ = cmd.Run() // the report then lacks the journal
			conn.Close()
		}
	}()
}

// privateKeys returns the lines of the keys in a data directory.
func privateKeys(t *testing.T, dir string) (lines []string) {
	t.Helper()
	names, _ := filepath.Glob(dir + "/*")
	for _, name := range names {
		content, _ := os.ReadFile(name) // some are directories
		for _, m := range regexp.MustCompile(`(?s)BEGIN [A-Z ]*PRIVATE KEY-----(.*?)-----END`).FindAllStringSubmatch(string(content), -1) {
			lines = append(lines, strings.Fields(strings.ReplaceAll(m[1], `\n`, " "))[0])
		}
	}
	if len(lines) == 0 {
		t.Fatalf("no key in %q", names)
	}
	return lines
}

// Goal: the report describes all nodes, also without a majority, and has none of the secrets that a real
// cluster and its hosts hold. Every invented secret contains PLANTED.
func TestReport_Cluster(t *testing.T) {
	const hook = "echo PLANTED-output; exit 1; curl -u ops:PLANTED-password https://hooks.example.org/PLANTED-path"
	proxmox := agenttest.ProxmoxGuests(t, map[int]string{100: "web\ncipassword: PLANTED-guest\ndescription: PLANTED-note"})
	plantFile(t, filepath.Join(proxmox, "storage.cfg"), "# PLANTED-comment\ntrinas: vm\n\tcontent images\n\ttrinas-options PLANTED-option\n\n"+
		"cifs: nas\n\tpath /PLANTED-path\n\toptions pass=PLANTED-cifs\n\nother: san\n\tauth_token PLANTED-plugin\n")
	configFile := plantFile(t, filepath.Join(t.TempDir(), "trinas.toml"), fmt.Sprintf("# the password is PLANTED-comment\n"+
		"PLANTED-key = 1\n[log]\nlimit = \"8G\" # PLANTED-comment\n[pve]\ndir = %q\n[alert]\ncommand = %q\n", proxmox, hook))
	fakeJournalSocket(t)
	agents := agenttest.StartCluster(t, 3, clitest.RunAgent(func(o *daemon.Options) {
		o.Config.PVE.Dir, o.Config.Web.Listen, o.Config.Mirror.Listen = proxmox, agenttest.FreeAddress(t), agenttest.FreeAddress(t)
		o.Config.Alert = config.Alert{Command: hook, Delay: config.Duration(2 * time.Second)}
	}))
	n1, ctx := agents[0], t.Context()
	if _, err := n1.CreateVolume(ctx, "vm", 0); err != nil {
		t.Fatal(err)
	}
	n1.Mount(t, "vm").CreateFile(t, agenttest.ImagePath(100, 0), 1<<20)
	agenttest.WriteFile(t, n1.Config.NFS.Listen[0], strings.Repeat("PLANTED-data\n", 1000))
	invitation, err1 := n1.Token(ctx)
	login, err2 := n1.Web(ctx)
	offer, err3 := n1.OfferMirror(ctx, control.OfferRequest{Volume: "vm"})
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	secrets := append(privateKeys(t, n1.Config.DataDir), "PLANTED", "planted",
		strings.Split(invitation.Token, ".")[1], login.Token, strings.TrimPrefix(offer.Token, "mirror-"))
	fakeHostPrograms(t,
		map[string]any{"MESSAGE": "the newest line"},
		map[string]any{"MESSAGE": "an alert could not be sent err=PLANTED-sendmail", "TRINAS_EVENT": "alert-failed"},
		map[string]any{"MESSAGE": invitation.Command}, map[string]any{"MESSAGE": invitation.Token},
		map[string]any{"MESSAGE": login.Link}, map[string]any{"MESSAGE": login.Token}, map[string]any{"MESSAGE": offer.Token},
		map[string]any{"MESSAGE": []int{'o', 'l', 'd', 0x1b}})
	args := []string{"--socket", n1.Config.Control.Socket, "--config", configFile}

	files := runReport(t, append(args, "--timeout", "5m")...)
	files.mustLack(t, secrets)
	for _, node := range []string{"n1", "n2", "n3"} {
		for name, want := range map[string]string{
			"version.txt": clitest.Version, "config.txt": `(?s)alert.command = \[removed\].*node.name = "` + node, "status.json": `"verdict"`,
			"events.txt": "peer-up", "goroutines.txt": `daemon\.\(\*daemon\)\.Run`, "system.txt": "MemTotal", "mounts.txt": " /proc proc ",
			"links.txt": "127.0.0.1", "threads.txt": ".", "journal.txt": `(?s)old\\x1b.*alert-failed.*the newest line\n$`,
		} {
			files.mustHave(t, "nodes/"+node+"/"+name, want)
		}
	}
	for name, want := range map[string]string{
		"cluster/status.txt": "nodes connected 3 of 3", "cluster/health.txt": "^(OK|WARNING)", "cluster/events.txt": "became the primary",
		"cluster/df.txt": "vm-100-disk-0", "cluster/points.txt": "(?i)guest", "cluster/mirrors.txt": "vm", "cluster/certificates.txt": "n3",
		"cluster/top.txt": ".", "cluster/load.txt": "n3", "cluster/load.json": `"n3"`,
		"nodes/n1/config-file.txt": `(?s)log.limit = "8G".*unknown keys: 1`,
		"nodes/n1/storage.txt":     "^trinas: vm\n\tcontent images\ncifs: nas\nother: san\n$",
		"index.txt":                `nodes/n2/kernel.txt .*\n.*sandbox.*run trinas report on n2`,
	} {
		files.mustHave(t, name, want)
	}

	if err := errors.Join(agents[1].Stop(), agents[2].Stop()); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, n1.Client, "failed alert", func(st control.Status) bool {
		all, _ := n1.Events(ctx, time.Time{})
		return st.Health.Verdict == replica.Critical &&
			slices.ContainsFunc(all.Events, func(e control.Event) bool { return strings.Contains(e.Details["err"], "PLANTED-output") })
	})
	files = runReport(t, args...)
	files.mustLack(t, secrets)
	files.mustHave(t, "index.txt", `nodes/n2/\n.*n2 is unreachable`, `nodes/n3/\n.*n3 is unreachable`)
	files.mustHave(t, "cluster/health.txt", "^CRITICAL")
	files.mustHave(t, "cluster/events.txt", "alert-failed")
	files.mustHave(t, "nodes/n1/events.txt", "alert-failed")
}

// Goal: without an agent, the command writes a private archive that describes this node, and says what
// is missing. It replaces no file unasked.
func TestReport_NoAgent(t *testing.T) {
	fakeHostPrograms(t, map[string]any{"MESSAGE": "the last words"})
	dir := t.TempDir()
	args := []string{"--json", "--socket", filepath.Join(dir, "none.sock"), "--timeout", "5m"}
	out, err := clitest.Run(t, append([]string{"report", dir}, args...)...)
	var written writtenReport
	if err := errors.Join(err, json.Unmarshal([]byte(out), &written)); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(written.File); err != nil || info.Mode() != 0o600 || uint64(info.Size()) != written.SizeBytes {
		t.Fatalf("%+v: %+v, %v", written, info, err)
	}
	if gap := written.Missing[0]; gap.Files[0] != "cluster/" || !strings.Contains(gap.Reason, "no agent answers") {
		t.Errorf("missing: %+v", written.Missing)
	}
	packed, err := os.ReadFile(written.File)
	if err != nil {
		t.Fatal(err)
	}
	files := unpackReport(t, string(packed))
	files.mustHave(t, "index.txt", `goroutines.txt\n.*no agent answers`, `\d  nodes/.*/journal.txt`, `\d  nodes/.*/mounts.txt`)
	if _, err := clitest.Run(t, append([]string{"report", written.File}, args...)...); err == nil || !strings.Contains(err.Error(), "--replace") {
		t.Errorf("an existing file: %v", err)
	}
}

// Goal: the command ends although the agent accepts connections and never answers, and although reading
// its configuration hangs.
func TestReport_Hangs(t *testing.T) {
	fakeHostPrograms(t)
	socket, configFile := filepath.Join(t.TempDir(), "c.sock"), filepath.Join(t.TempDir(), "trinas.toml")
	silent, err := net.Listen("unix", socket)
	if err := errors.Join(err, syscall.Mkfifo(configFile, 0o600)); err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	files := runReport(t, "--socket", socket, "--config", configFile, "--timeout", "200ms")
	files.mustHave(t, "index.txt", `cluster/\n.*no answer from the agent`, `goroutines.txt\n.*no answer from the agent`,
		`config-file.txt.*\n.*not ready in time`)
}

// Goal: the index names the agents that are too old for a report, and has what they do provide.
func TestReport_OlderAgents(t *testing.T) {
	fakeHostPrograms(t)
	nodes := []replica.NodeStatus{{ID: 1, Name: "n1", Connected: true}, {ID: 2, Name: "n2", Connected: true}}
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/status":
			_ = json.NewEncoder(w).Encode(control.Status{Status: &replica.Status{Node: nodes[0], Nodes: nodes}})
		case "/v1/nodes/n2/ask/report":
			http.Error(w, `{"error":"node n2: the agent does not know what \"report\" is","code":"unknown-topic"}`, http.StatusConflict)
		default:
			http.Error(w, `{"error":"level `+r.Header.Get(control.LevelHeader)+` is asked for"}`, http.StatusUpgradeRequired)
		}
	})
	files := runReport(t, "--socket", socket, "--timeout", "5m")
	files.mustHave(t, "index.txt", `nodes/n2/\n.*too old`, `nodes/n1/goroutines.txt\n.*level 15`)
	files.mustHave(t, "cluster/status.txt", "nodes connected 2 of 2")
}
