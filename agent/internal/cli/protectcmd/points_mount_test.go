package protectcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/points"
	"trinas/agent/internal/term"
)

// Goal: a partial mount says so, and lists what it lacks. A guest's text cannot add a line.
func TestMountedPointText(t *testing.T) {
	m := points.Mounted{Dir: "/mnt",
		FileSystems: []points.FileSystem{{Name: "vg-old", Type: "xfs", Note: "LVM snapshot of vg-root"}, {Name: "scsi1", Error: "two\nlines"}},
		Others:      []points.OtherDevice{{Name: "vg-swap", Type: "swap", Note: "swap space"}}}
	first, rest, _ := strings.Cut(mountedPointText(m), "\n")
	want := `DIRECTORY    TYPE
/mnt/vg-old  xfs   LVM snapshot of vg-root

NOT SHOWN  TYPE  REASON
scsi1      -     two\nlines

WITHOUT FILES  TYPE
vg-swap        swap  swap space

Files may be missing. To get whole disks: trinas image export --at
When you are done: trinas points umount /mnt
`
	if !strings.Contains(first, "is partly mounted") || rest != want {
		t.Errorf("got\n%s\n%s", first, rest)
	}
	m.Complete, m.FileSystems = true, m.FileSystems[:1]
	if got := mountedPointText(m); strings.Contains(got, "partly") || strings.Contains(got, "NOT SHOWN") || strings.Contains(got, "missing") {
		t.Errorf("a whole mount:\n%s", got)
	}
}

// Goal: keys and passphrases reach the background process unchanged, and its verdict comes back.
func TestAwaitMount(t *testing.T) {
	for _, complete := range []bool{true, false} {
		reports, reporting := io.Pipe()
		answered, answers := io.Pipe()
		got := make(chan string, 1)
		go func() {
			w := waiter{json.NewDecoder(answered), reporting}
			keys, err := w.keys()
			typed, askErr := keys.Ask("scsi1", true)
			got <- fmt.Sprintf("%q %q %v %v %v", keys.Known, typed, err, askErr, w.report(mountReport{Complete: complete}))
		}()
		told, err := awaitMount(reports, answers, points.Keys{Known: [][]byte{{0, 0xff}},
			Ask: func(device string, again bool) ([]byte, error) { return fmt.Append(nil, device, again), nil }})
		if got, want := <-got, `["\x00\xff"] "scsi1true" <nil> <nil> <nil>`; got != want || told != complete || err != nil {
			t.Errorf("got %s, want %s; complete is %v: %v", got, want, told, err)
		}
	}
	if _, err := awaitMount(strings.NewReader(""), io.Discard, points.Keys{}); err == nil {
		t.Error("a process that has ended counts as mounted")
	}
}

func TestReadKey(t *testing.T) {
	if key, err := readKey(strings.NewReader(" key\n"), "-"); string(key) != " key\n" || err != nil {
		t.Errorf("%q, %v", key, err)
	}
	for _, name := range []string{os.DevNull, "/dev/zero", t.TempDir(), filepath.Join(t.TempDir(), "missing")} {
		if _, err := readKey(nil, name); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Goal: the terminal hides a passphrase, and shows input again after Ctrl-C at the question.
func TestPassphraseQuestion_Interrupted(t *testing.T) {
	p, ended := clitest.OpenPseudoTerminal(t), make(chan error, 1)
	before := p.Mode(t)
	ctx, interrupt := context.WithCancel(t.Context())
	go func() {
		_, err := term.AskSecretUntil(ctx, p.Device, io.Discard, "Passphrase: ")
		ended <- err
	}()
	for p.Mode(t).Lflag&unix.ECHO != 0 && len(ended) == 0 {
		runtime.Gosched()
	}
	interrupt()
	if err := <-ended; !errors.Is(err, context.Canceled) || p.Mode(t) != before {
		t.Errorf("the terminal's mode is %+v, and was %+v: %v", p.Mode(t), before, err)
	}
}
