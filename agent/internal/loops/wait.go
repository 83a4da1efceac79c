package loops

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"trinas/agent/internal/problem"
	"trinas/replica"
	"trinas/replica/volume"
)

// A container cannot pause. If one of its writes is refused, ext4 aborts its journal, and stays read-only. Without
// direct I/O, the error may even reach another file's fsync, so that synced data is lost silently.

// waitLasts is how long an image counts as waiting after a refusal. Linux repeats a write after 5 s.
const waitLasts = 12 * time.Second

// Node is what a Waiter needs of replica.Node.
type Node interface {
	Name() string
	Exports() []replica.Export
	Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error
}

// Waiter decides which writes wait on a full volume. Its exported fields do not change after the first call.
type Waiter struct {
	Host
	Node           Node
	IsShuttingDown func() bool // the host is
	Log            *slog.Logger

	mu        sync.Mutex // is held during a scan, so that a flood of refusals shares one
	scannedAt time.Time
	attached  []device
	files     map[fileKey]volume.FileID // 0: the volume has no such file
	waiting   map[fileKey]time.Time     // the last refusal
}

// fileKey is a device, and a volume in which its file may be.
type fileKey struct {
	device
	in string
}

// Waits reports whether a write from this host, which has found no space, is to be repeated later. In doubt it is.
func (w *Waiter) Waits(ctx context.Context, vol volume.ID, file volume.FileID, gen uint32) bool {
	key, found, err := w.findDevice(ctx, vol, file)
	switch {
	case err != nil:
		return !w.IsShuttingDown()
	case !found || w.isFenced(ctx, vol, file, gen):
		return false
	case w.IsShuttingDown(): // a process that waits for its disk cannot be killed
		w.Log.Error("a container's writes fail, because its volume is full and the host shuts down", "event", "container-wait-ended",
			"volume", key.in, "image", key.path)
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting[key] = time.Now()
	return true
}

// isFenced is needed because a full volume refuses a write before the fence does.
func (w *Waiter) isFenced(ctx context.Context, vol volume.ID, file volume.FileID, gen uint32) bool {
	op, res := volume.Op{Kind: volume.Access, File: file, Gen: gen, Count: volume.AccessFence}, volume.Result{}
	if err := w.Node.Do(ctx, vol, &op, &res); err != nil {
		return false
	}
	_, fenced, _ := volume.DecodeFence(res.Data)
	return slices.Contains(fenced, op.Node) // Do has put this node's number there
}

func (w *Waiter) findDevice(ctx context.Context, vol volume.ID, file volume.FileID) (key fileKey, found bool, err error) {
	for _, v := range w.Node.Exports() {
		if v.ID == vol {
			key.in = v.Name
		}
	}
	devices, err := w.scan()
	for _, key.device = range devices {
		if key.volume != "" && key.volume != key.in {
			continue
		}
		if id, err := w.fileOf(ctx, vol, key); err != nil || id == file {
			return key, err == nil, err
		}
	}
	return fileKey{}, false, err
}

// scan returns the devices as of the call or later. An older list could lack a container that has just started.
func (w *Waiter) scan() ([]device, error) {
	asked := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.scannedAt.After(asked) {
		return w.attached, nil
	}
	began := time.Now()
	devices, err := w.devices()
	if err != nil {
		return nil, err
	}
	if w.files == nil {
		w.files, w.waiting = map[fileKey]volume.FileID{}, map[fileKey]time.Time{}
	}
	maps.DeleteFunc(w.files, func(key fileKey, _ volume.FileID) bool {
		return key.sequence == "" || !slices.Contains(devices, key.device)
	})
	w.scannedAt, w.attached = began, devices
	return devices, nil
}

// fileOf looks a device's file up once for each attachment.
func (w *Waiter) fileOf(ctx context.Context, vol volume.ID, key fileKey) (volume.FileID, error) {
	w.mu.Lock()
	id, known := w.files[key]
	w.mu.Unlock()
	if known {
		return id, nil
	}
	file, err := volume.ClientOf(w.Node.Do, vol).Find(ctx, key.path)
	if err := volume.IgnoreRefusal(err); err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files[key] = file.File
	return file.File, nil
}

// Problems has one for each volume for which containers wait.
func (w *Waiter) Problems() (problems []replica.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.waiting, func(_ fileKey, at time.Time) bool { return time.Since(at) > waitLasts })
	names := map[string][]string{} // by volume
	for key := range w.waiting {
		name := path.Base(path.Dir(key.path))
		if !isNumber(name) {
			name = "/dev/" + key.name
		}
		names[key.in] = append(names[key.in], name)
	}
	for _, v := range slices.Sorted(maps.Keys(names)) {
		containers := slices.Compact(slices.Sorted(slices.Values(names[v])))
		next := fmt.Sprintf("make space outside them: raise the quota (trinas volume set %s --quota SIZE), enlarge the file systems, "+
			"or delete snapshots, restore points or other guests' disks (trinas df %[1]s); they then continue automatically", v)
		p := problem.ContainersWait.Problem(replica.ProblemObject{Nodes: w.Node.Name(), Volume: v}, next,
			"containers on %s wait for space in volume %s: %s", w.Node.Name(), v, problem.NameGuests(containers))
		problems = append(problems, problem.OfGuests(slices.DeleteFunc(containers, func(name string) bool { return !isNumber(name) }), p))
	}
	return problems
}

func isNumber(text string) bool {
	_, err := strconv.ParseUint(text, 10, 32)
	return err == nil
}
