package lab

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/replica/transport"
)

// edit changes a JSON file of a stopped node's data directory; the cluster's state has its checksum in the first line.
func edit(t *testing.T, path string, change func(map[string]any)) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) { // the second copy of the state, which the first release has not
		return
	}
	_, body, sums := bytes.Cut(raw, []byte("\n{"))
	if body = append([]byte("{"), body...); !sums {
		body = raw
	}
	content := map[string]any{}
	in := json.NewDecoder(bytes.NewReader(body))
	in.UseNumber()
	if err := errors.Join(err, in.Decode(&content)); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	change(content)
	if body, err = json.Marshal(content); err != nil {
		t.Fatal(err)
	}
	if sums {
		sum := sha256.Sum256(body)
		body = append([]byte(hex.EncodeToString(sum[:])+"\n"), body...)
	}
	if err := os.WriteFile(path, body, 0o600); err != nil {
		t.Fatal(err)
	}
}

// authorityOf is the certificate and the key of the cluster's authority, of which every data directory has a copy.
func authorityOf(t *testing.T, n *Node) tls.Certificate {
	t.Helper()
	var pair tls.Certificate
	edit(t, filepath.Join(n.DataDir(), "cluster/state"), func(s map[string]any) {
		state := s["state"].(map[string]any)
		var err error
		if pair, err = tls.X509KeyPair([]byte(state["ca"].(string)), []byte(state["ca_key"].(string))); err != nil {
			t.Fatal(err)
		}
	})
	return pair
}

// redate has all certificates that stopped nodes hold be good from one time to another, as if all clocks had been wrong when they were made.
func redate(t *testing.T, nodes []*Node, from, to time.Time) {
	t.Helper()
	ca := authorityOf(t, nodes[0])
	resign := func(text string) string {
		block, _ := pem.Decode([]byte(text))
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		cert.NotBefore, cert.NotAfter = from, to
		der, err := x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	authority := resign(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Certificate[0]})))
	for _, n := range nodes {
		edit(t, filepath.Join(n.DataDir(), "node.json"), func(id map[string]any) {
			id["ca"], id["cert"] = authority, resign(id["cert"].(string))
		})
		for _, file := range []string{"cluster/state", "cluster/state-2"} {
			edit(t, filepath.Join(n.DataDir(), file), func(s map[string]any) { s["state"].(map[string]any)["ca"] = authority })
		}
	}
}

func (u *play) stopNodes(nodes ...*Node) {
	u.t.Helper()
	for _, n := range nodes {
		n.Kill(syscall.SIGTERM)
	}
	for _, n := range nodes {
		_ = n.Wait(u.ctx) // with nobody to hand over to: an error
	}
}

func (u *play) startAll(nodes ...*Node) {
	u.t.Helper()
	for _, n := range nodes {
		u.must(n.Launch(u.ctx))
	}
	for _, n := range nodes {
		u.must(n.AwaitStart(u.ctx))
	}
}

// awaitKeys waits until a node sees certificates by one authority, good for years, on so many nodes.
func (u *play) awaitKeys(n *Node, nodes int) {
	u.t.Helper()
	u.must(n.Await(u.ctx, "new certificates", func(ctx context.Context) (bool, error) {
		keys, err := n.control.Keys(ctx)
		good := err == nil && len(keys.Nodes) == nodes
		for _, k := range keys.Nodes {
			good = good && k.Renewed && time.Until(k.CertificateEnds) > transport.NodeLife/2
		}
		return good, err
	}))
}

func (u *play) logs(n *Node) string {
	u.t.Helper()
	b, err := os.ReadFile(n.LogFile())
	u.must(err)
	return string(b)
}

// Goal: a cluster of the first release that was made while all clocks were 30 days ahead starts after their correction, and one whose certificates have
// ended starts and renews them. Method: real agents. The first release's, which refuse, show that the dates are what they seem.
func TestKeys_WrongDates(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, firstRelease), currentProgram(t)
	u := newPlay(t, 5*time.Minute, Options{Binary: old})
	ctx, l := u.ctx, u.lab
	u.must(l.Form(ctx))
	u.must(l.CreateVolume(ctx, "v"))
	u.writeThroughAll()
	u.stopNodes(l.Nodes...)

	day := 24 * time.Hour
	redate(t, l.Nodes, time.Now().Add(29*day), time.Now().Add(29*day+transport.NodeLife))
	u.must(l.Nodes[0].Launch(ctx))
	if err := l.Nodes[0].Wait(ctx); err == nil || !strings.Contains(u.logs(l.Nodes[0]), "the certificate is good from") {
		t.Fatalf("the first release starts: %v", err)
	}
	for _, n := range l.Nodes {
		n.binary = now
	}
	u.startAll(l.Nodes...)
	u.allUpToDate()
	u.writeThroughAll()
	u.stopNodes(l.Nodes...)

	redate(t, l.Nodes, time.Now().Add(-40*365*day), time.Now().Add(-day))
	u.startAll(l.Nodes...)
	u.allUpToDate()
	u.writeThroughAll()
	u.readThroughAll()
	u.awaitKeys(l.Nodes[1], 3)
}

// Goal: the cluster's keys are renewed while it is in use and one node is off, which then rejoins automatically. A removed node, with its copy of the
// former keys, is admitted neither as itself nor as another node. A node of the first release prevents the renewal, and a removal that needs its
// vote, and is named. Method: real agents.
func TestKeys_Stolen(t *testing.T) {
	t.Parallel()
	old, now := programAt(t, firstRelease), currentProgram(t)
	u := newPlay(t, 5*time.Minute, Options{Nodes: 4})
	ctx, l := u.ctx, u.lab
	all, thief := l.Nodes, l.Nodes[3]
	l.Nodes = all[:3]
	u.must(l.Form(ctx))
	u.says(l.Nodes[0], 0, "is created", "volume", "create", "v", "--no-trash") // so that an older node may join
	thief.binary = old
	u.must(thief.Start(ctx))
	inv, err := l.Nodes[0].Invite(ctx)
	u.must(err)
	_, err = thief.CLI(ctx, "join", inv.Address, "--token", inv.Token)
	u.must(err)
	refused := func(text string) {
		t.Helper()
		if out, err := l.Nodes[0].CLI(ctx, "keys", "renew"); err == nil || !strings.Contains(err.Error(), "node n4 "+text) {
			t.Errorf("renewal with a node of the first release: %v: %s", err, out)
		}
	}
	refused("is of an older version, which knows no key renewal: upgrade it")
	u.stopNodes(thief)
	u.must(l.Nodes[0].Await(ctx, "its loss", func(ctx context.Context) (bool, error) {
		st, err := l.Nodes[0].Status(ctx)
		return err == nil && !st.Nodes[3].Connected, err
	}))
	refused("is not connected, and may run a version that the new keys would lock out")

	u.must(thief.Start(ctx)) // else three of four nodes could decide nothing without the next one
	u.must(l.Nodes[0].Await(ctx, "its return", func(ctx context.Context) (bool, error) {
		st, err := l.Nodes[0].Status(ctx)
		return err == nil && st.Nodes[3].Connected, err
	}))
	u.stopNodes(l.Nodes[2])
	// If n4 became the cluster's primary, it would disconnect itself while the others still need its vote.
	for _, verb := range []string{"remove", "replace"} {
		u.says(l.Nodes[0], 1, "start n3, or upgrade n4", "node", verb, "n4")
	}
	u.stopNodes(thief)
	thief.binary = now
	u.startAll(thief)

	writing, stop := context.WithCancel(ctx)
	w, ended := NewWriter(l.Nodes[0].File("v", "written", true), 64, 4096), make(chan error, 1)
	go func() { ended <- w.Run(writing) }()
	u.must(l.Nodes[0].Await(ctx, "writes", func(context.Context) (bool, error) { return w.Acknowledged() > 10, nil }))
	before, err := l.Nodes[0].Volume(ctx, "v")
	u.must(err)
	w.Longest()
	out, err := l.Nodes[0].CLI(ctx, "node", "remove", "n4")
	u.must(err)
	if !strings.Contains(string(out), "the copy on n4 is no longer valid") {
		t.Errorf("node remove: %s", out)
	}
	u.awaitWrites(w, 100)
	after, err := l.Nodes[0].Volume(ctx, "v")
	u.must(err)
	t.Logf("the longest of %d writes took %s", w.Acknowledged(), w.Longest())
	if after.Term != before.Term {
		t.Errorf("the volume had another primary meanwhile: term %d after %d", after.Term, before.Term)
	}

	u.stopNodes(thief)
	pose(t, thief)
	former := len(u.logs(thief))
	u.must(thief.Launch(ctx))
	u.must(thief.Await(ctx, "the impostor's refusal", func(context.Context) (bool, error) {
		return strings.Contains(u.logs(thief)[former:], "remote error: tls: bad certificate"), nil
	}))
	u.startAll(l.Nodes[2])
	u.allUpToDate()
	u.awaitKeys(l.Nodes[2], 3)
	u.writeThroughAll()
	stop()
	u.must(<-ended)
	if st, err := thief.Status(ctx); err != nil || st.Status == nil || st.Nodes[0].Connected {
		t.Errorf("the impostor is connected: %+v, %v", st.Nodes, err)
	}
}

func (u *play) awaitWrites(w *Writer, more uint64) {
	u.t.Helper()
	least := w.Acknowledged() + more
	running := u.lab.Nodes[slices.IndexFunc(u.lab.Nodes, (*Node).Running)]
	u.must(running.Await(u.ctx, "writes", func(context.Context) (bool, error) { return w.Acknowledged() >= least, nil }))
}

// pose has a stopped node's agent say that it is n2, by the copy of the authority's key that it has.
func pose(t *testing.T, thief *Node) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(thief.DataDir(), "removed.json")); err != nil {
		t.Fatal(err)
	}
	var ca, caKey string
	edit(t, filepath.Join(thief.DataDir(), "cluster/state"), func(s map[string]any) {
		state := s["state"].(map[string]any)
		ca, caKey = state["ca"].(string), state["ca_key"].(string)
	})
	edit(t, filepath.Join(thief.DataDir(), "node.json"), func(id map[string]any) {
		var cluster transport.ClusterID
		if _, err := hex.Decode(cluster[:], []byte(id["cluster"].(string))); err != nil {
			t.Fatal(err)
		}
		key, csr, err := transport.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		const number = 2
		cert, err := transport.SignNode([]byte(ca), []byte(caKey), csr, number, cluster, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		id["node"], id["cert"], id["key"] = number, string(cert), string(key)
	})

}
