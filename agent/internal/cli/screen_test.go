package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"trinas/agent/control"
	"trinas/agent/drill"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/cli/clustercmd"
	"trinas/agent/internal/cli/hostcmd"
	"trinas/agent/internal/cli/imagecmd"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// forged is what somebody may put behind a name: lines and cells of his own, sequences for terminals in 7 and 8 bits and as bytes that are not UTF-8,
// another direction.
const forged = "\x1b[2J\n2026-12-21  n1  error  forged\r\tcell\u009b1A\x9b1A\u202egpj\x00\x7f\xff"

// fill sets everything that can be reached in v by chance; each text ends in tail.
func fill(rng *rand.Rand, v reflect.Value, tail string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprint("s", rng.IntN(100), tail))
	case reflect.Bool:
		v.SetBool(rng.IntN(2) == 0)
	case reflect.Int, reflect.Int32, reflect.Int64:
		v.SetInt(rng.Int64N(3))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(rng.Uint64N(5))
	case reflect.Float64:
		v.SetFloat(rng.Float64())
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(rng, v.Elem(), tail)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1+rng.IntN(2), 2))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			fill(rng, v.Index(i), tail)
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(rng, key, tail)
		fill(rng, value, tail)
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(rng, v.Field(i), tail)
			}
		}
	}
}

// plain reports whether a terminal shows all of it as it is.
func plain(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return r != '\n' && !strconv.IsPrint(r) })
}

// shows checks that what a command says has as many lines whatever its texts hold, and nothing that steers a terminal; and that its JSON can be read.
func shows[T any](t *testing.T, words func(T) string) {
	t.Helper()
	for seed := range uint64(100) {
		lines := map[string]int{}
		for _, tail := range []string{"", forged} {
			var v T
			fill(rand.New(rand.NewPCG(21, seed)), reflect.ValueOf(&v).Elem(), tail)
			var out bytes.Buffer
			c := &cli{&base.Env{Out: term.NewScreen(&out)}}
			if err := c.Print(term.Show(v, words)); err != nil {
				t.Fatal(err)
			}
			if lines[tail] = strings.Count(out.String(), "\n"); !plain(out.String()) {
				t.Fatalf("%T, seed %d: %q", v, seed, out.String())
			}
			out.Reset()
			c.JSON = true
			if err := c.Print(term.Show(v, words)); err != nil || !plain(out.String()) || !json.Valid(out.Bytes()) {
				t.Fatalf("%T, seed %d: JSON: %v, %q", v, seed, err, out.String())
			}
		}
		if lines[""] != lines[forged] {
			t.Fatalf("%T, seed %d: %d lines, and %d with line ends in texts", *new(T), seed, lines[""], lines[forged])
		}
	}
}

// Goal: no text of users, nodes or strangers steers a terminal or makes a line of its own, in whatever commands show.
func TestScreen_Any(t *testing.T) {
	shows(t, monitorcmd.StatusText)
	shows(t, func(s replica.Status) string { return clustercmd.NodeTable(s) })
	shows(t, clustercmd.VolumeTable)
	shows(t, clustercmd.VolumeText)
	shows(t, monitorcmd.LoadText)
	shows(t, monitorcmd.GuestText)
	shows(t, imagecmd.ImageTable)
	shows(t, monitorcmd.EventsText)
	shows(t, clustercmd.HATable)
	shows(t, base.FindingsText)
	shows(t, monitorcmd.LoginText)
	shows(t, hostcmd.Listing)
	shows(t, hostcmd.RescueTable)
	shows(t, hostcmd.ServedText)
	shows(t, clustercmd.SurvivalText)
	shows(t, clustercmd.SurvivedText)
	shows(t, func(v replica.VolumeStatus) string { return clustercmd.VerifyText(v.Name, v.Verify) })
	shows(t, func(r drill.Report) string { return r.Text() + r.Markdown() })
}

// Goal: so do sentences, errors, progress, and what a command writes without any of this.
func TestScreen_Write(t *testing.T) {
	var out bytes.Buffer
	s := term.NewScreen(&out)
	_ = s.Printf("trinas: %s\n", fmt.Errorf("image %s: %w", forged, errors.Join(errors.New("one"), errors.New("two"))))
	c := &cli{&base.Env{Out: s}}
	_ = c.Print(term.Say(nil, "Image %s is active: %v.\n", forged, []string{forged}))
	p := base.NewProgress(s, false)
	p.Say(forged)
	p.End()
	if !plain(out.String()) || strings.Count(out.String(), "\n") != 3 || !strings.Contains(out.String(), `error  forged\r\tcell\u009b1A\x9b1A\u202egpj\x00\x7f\xff: one; two`+"\n") {
		t.Errorf("%q", out.String())
	}
	out.Reset()
	fmt.Fprintf(s, "Größe: %s\t5 %%\n", forged)
	if got := strings.ReplaceAll(out.String(), "\t", ""); !plain(got) || !strings.HasPrefix(out.String(), `Größe: \x1b[2J`) {
		t.Errorf("%q", out.String())
	}
}

// Goal: a joiner's version that forges lines is one line of trinas events, and a name that is no UTF-8 in JSON is taken back by a command.
func TestCommand_Forged(t *testing.T) {
	var activated struct{ Path string }
	socket := clitest.StandIn(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = struct{}{}
		switch r.URL.Path {
		case "/v1/events":
			answer = control.Events{Missing: []control.MissingNode{}, Events: []control.Event{{Nodes: []string{"n1"}, IDs: []string{"1"},
				Time: time.Unix(1e9, 0), Text: "a node could not join", Details: map[string]string{"cause": "this node runs trinas " + forged}}}}
		case "/v1/volumes/vms/images":
			_, _ = io.WriteString(w, `[{"path":"images/100//a%FF.raw"}]`)
			return
		default:
			if err := json.NewDecoder(r.Body).Decode(&activated); err != nil {
				t.Error(err)
			}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	})
	out, err := clitest.Run(t, "events", "--socket", socket)
	if err != nil || strings.Count(out, "\n") != 1 || !plain(out) || !strings.Contains(out, `trinas \x1b[2J\n2026`) {
		t.Errorf("events: %v, %q", err, out)
	}
	if out, err = clitest.Run(t, "image", "list", "vms", "--socket", socket); err != nil || !strings.Contains(out, `images/100/a\xff.raw`) {
		t.Errorf("images: %v, %q", err, out)
	}
	var images []struct{ Path string }
	if out, err = clitest.Run(t, "image", "list", "vms", "--json", "--socket", socket); err != nil || json.Unmarshal([]byte(out), &images) != nil || len(images) != 1 {
		t.Fatalf("images: %v, %q", err, out)
	}
	for _, path := range []string{images[0].Path, "images/100/a\xff.raw"} {
		if _, err = clitest.Run(t, "image", "activate", "vms", path, "--socket", socket); err != nil || activated.Path != "images/100//a%FF.raw" {
			t.Errorf("activate %q: %v, the agent was asked for %q", path, err, activated.Path)
		}
	}
}
