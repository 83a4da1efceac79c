package replica

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"trinas/replica/cluster"
	"trinas/replica/disk"
)

// changeLog keeps the events about changed settings, with their values.
type changeLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *changeLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, event, _ := strings.Cut(string(line), "event="); strings.HasPrefix(event, "setting-") || strings.HasPrefix(event, "protection-") {
		l.lines = append(l.lines, strings.TrimSpace(event))
	}
	return len(line), nil
}

// Goal: a row of the table is all that a setting needs to be stored, removed and logged. The trash keeps
// its released event, and a refused change leaves nothing behind. Method: a single node.
func TestNode_Configure(t *testing.T) {
	var log changeLog
	opt := Options{Disk: disk.NewMem(1).FS(), Listen: "127.0.0.1:0", Advertise: "127.0.0.1:1", SegmentBytes: 4 << 20,
		Log: slog.New(slog.NewTextHandler(&log, nil))}
	if _, err := Init(opt, "office", "a"); err != nil {
		t.Fatal(err)
	}
	n, err := Open(opt)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	v, err := n.CreateVolume(t.Context(), "v", 1)
	if err != nil {
		t.Fatal(err)
	}
	configure := func(ctx context.Context, name, key, value string) (string, error) {
		if key == "label" {
			return n.configure(ctx, name, cluster.AdminSetting{Key: key, Default: "none"}, value)
		}
		return n.Configure(ctx, name, key, value)
	}
	for _, tt := range []struct{ key, value, shown, refusal string }{
		{"trash", "72h", "3d", ""},
		{"trash", "3s", "", "1m to 366d"},
		{"points", "1h0m0s last=1", "", "knows no setting"},
		{"label", "red", "red", ""},
		{"label", strings.Repeat("x", 1020), "", "shorten it to 1019"},
	} {
		shown, err := configure(t.Context(), "v", tt.key, tt.value)
		if shown != tt.shown || (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s %.20s: %q, %v; want %q, or the refusal %q", tt.key, tt.value, shown, err, tt.shown, tt.refusal)
		}
	}
	if got, want := n.Settings(v.ID), map[string]string{"trash": "72h0m0s", "label": "red"}; !maps.Equal(got, want) {
		t.Errorf("stored: %v, want %v", got, want)
	}
	if _, err := configure(t.Context(), "v", "label", "none"); err != nil || n.Settings(v.ID)["label"] != "" {
		t.Errorf("after the default was set: %v, %v", n.Settings(v.ID), err)
	}
	if _, err := configure(t.Context(), "other", "label", "red"); !errors.Is(err, ErrNoVolume) {
		t.Errorf("a volume that does not exist: %v", err)
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	if want := []string{
		"protection-changed volume=v trash=3d",
		"setting-changed volume=v setting=label value=red",
		"setting-changed volume=v setting=label value=none",
	}; !slices.Equal(log.lines, want) {
		t.Errorf("events: %q, want %q", log.lines, want)
	}
}
