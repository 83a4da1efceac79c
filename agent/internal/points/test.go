package points

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v3/mem"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/ha"
	"trinas/agent/image"
	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/takeover"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/text"
)

const (
	// settleTime is how long a guest that cannot be asked must keep running.
	settleTime = 5 * time.Second
	askEvery   = time.Second
	// removeWait bounds the removal of a copy, which continues after an interrupt.
	removeWait = 5 * time.Minute
	// spareBytes of memory stay available to the node's own guests.
	spareBytes = 512 << 20
)

// Tester starts throw-away copies of guests on this node.
type Tester struct {
	Client  *control.Client
	Proxmox pve.Dir
	Timeout time.Duration // for a guest to answer
	// Privileged allows privileged containers from other sites.
	Privileged bool

	node string // Proxmox's name of this node
}

// Begin makes sure that no other test runs on this node, and removes the copies that earlier ones have
// left. cleanUp is a command that does so if this process is killed, or nil.
func (t *Tester) Begin(ctx context.Context, runDir string, cleanUp []string) (end func(), err error) {
	st, err := t.Client.Status(ctx)
	if err == nil && st.Status == nil {
		err = replica.ErrNoIdentity
	}
	if err != nil {
		return nil, err
	}
	if t.Proxmox.Present() {
		t.node = ha.NodeName(t.Proxmox, st.Node.Name)
	}
	if t.node == "" {
		return nil, fmt.Errorf("a test starts a guest, and Proxmox is not running on %s: run it on a node of Proxmox", st.Node.Name)
	}
	lock, err := lockDir(filepath.Join(runDir, "test"))
	for tries := 0; errors.Is(err, datadir.ErrInUse) && tries < 10 && sleep(ctx, 100*time.Millisecond) == nil; tries++ {
		lock, err = lockDir(filepath.Join(runDir, "test")) // its process may be ending
	}
	if errors.Is(err, datadir.ErrInUse) {
		return nil, errors.New("another test is running on this node: wait for it, or see systemctl status trinas-test")
	} else if err != nil {
		return nil, err
	}
	cancel := func() {}
	if err = t.removeCopies(ctx); err == nil && cleanUp != nil {
		cancel, err = onDeath(cleanUp...)
	}
	if err != nil {
		return nil, errors.Join(err, lock.Release())
	}
	return func() {
		cancel()
		_ = lock.Release() // closing a directory loses nothing
	}, nil
}

// ErrTemplate means that the guest cannot be started at all.
var ErrTemplate = errors.New("it is a template, which cannot be started: test one of its clones")

// Test tests the newest point of a guest, or its newest copy in a mirror, and records the result. An error
// means that there is no result, or that the copy could not be removed.
func (t *Tester) Test(ctx context.Context, mirror, guest string) (result control.TestedGuest, err error) {
	req := control.RestoreRequest{Mirror: mirror, Guest: guest}
	if mirror == "" {
		req.At = time.Now().Add(time.Hour) // a time excludes the trash
	}
	point, err := t.Client.FindPoint(ctx, req)
	if err != nil {
		return result, err
	}
	if req.As, err = t.freeNumber(ctx); err != nil {
		return result, err
	}
	var original pve.GuestConfig // only its entries are known to be root's
	if mirror == "" {
		vmid, _ := strconv.Atoi(guest)
		configs, _ := t.Proxmox.GuestConfigs(vmid) // the restore reports an error
		original = configs[vmid]
	}
	req.At, req.From, req.Volume = time.Time{}, point.ID, point.Volume
	req.Privileged = t.Privileged || original.Kind == "ct" && original.Value("unprivileged") != "1"
	result = control.TestedGuest{Guest: guest, Mirror: point.Mirror, Volume: point.Volume, Test: control.Test{Point: point.ID}}
	defer func() { err = errors.Join(err, t.removeCopies(ctx)) }()

	began := time.Now()
	outcome, failure := t.try(ctx, req, idMapOf(original))
	if untested := (notTested{}); errors.As(failure, &untested) || ctx.Err() != nil {
		return result, fmt.Errorf("guest %s is not tested: %w", path.Join(mirror, guest), cmp.Or(ctx.Err(), untested.error))
	}
	result.Result, result.Time, result.TookSec = outcome, time.Now().UTC().Truncate(time.Second), time.Since(began).Round(100*time.Millisecond).Seconds()
	if failure != nil {
		result.Result, result.Error = control.TestFailed, failure.Error()
	}
	return result, t.Client.RecordTest(ctx, result)
}

// notTested is an obstacle that says nothing about the guest.
type notTested struct{ error }

// try restores and starts a copy. idMap is that of the original container.
func (t *Tester) try(ctx context.Context, req control.RestoreRequest, idMap []string) (outcome string, err error) {
	agent, dryRun := isolating{t.Client}, req
	dryRun.DryRun = true
	plan, err := agent.Restore(ctx, dryRun)
	switch {
	case err != nil:
		return "", err
	case plan.Config == nil:
		return "", errors.New("no configuration was saved with its disks")
	case plan.Config.Value("template") == "1":
		return "", notTested{ErrTemplate}
	case plan.NoStart:
		return "", errors.New("the container lacks its ID mapping")
	}
	if !slices.Equal(idMapOf(*plan.Config), idMap) {
		return "", notTested{errors.New("its lxc.idmap has changed since its newest point: repeat the test after the next one")}
	}
	if err := checkMemory(ctx, *plan.Config); err != nil {
		return "", notTested{err}
	}
	if _, err := takeover.RestoreGuest(ctx, agent, t.Proxmox, req, plan, idMap); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	return t.start(ctx, *plan.Config)
}

func toolFor(c pve.GuestConfig) string { return map[string]string{"vm": "qm", "ct": "pct"}[c.Kind] }

var agentEnabled = regexp.MustCompile(`(^|,)(enabled=)?(1|on|yes|true)(,|$)`)

func (t *Tester) start(ctx context.Context, c pve.GuestConfig) (outcome string, err error) {
	tool, vmid := toolFor(c), strconv.Itoa(c.VMID)
	if _, err := run(ctx, tool, "start", vmid); err != nil {
		return "", err
	}
	hasAgent := c.Kind == "vm" && agentEnabled.MatchString(c.Value("agent"))
	for began := time.Now(); ; {
		if hasAgent {
			if _, err := run(ctx, "qm", "guest", "cmd", vmid, "ping"); err == nil {
				return control.TestPassed, nil
			}
		}
		status, err := run(ctx, tool, "status", vmid)
		switch {
		case sleep(ctx, askEvery) != nil:
			return "", fmt.Errorf("it has not answered within %s", t.Timeout)
		case err != nil:
			return "", err
		case !strings.Contains(status, "running"):
			return "", errors.New("it has stopped right after its start")
		case !hasAgent && time.Since(began) > settleTime:
			return map[string]string{"vm": control.TestStarted, "ct": control.TestPassed}[c.Kind], nil
		}
	}
}

// isolating is an agent whose restored guests have nothing of the host or of the original, such as hook
// scripts, PCI devices or bind mounts. They keep their ID mapping, without which their files would have
// the wrong owners.
type isolating struct{ *control.Client }

func (a isolating) Restore(ctx context.Context, req control.RestoreRequest) (control.Restored, error) {
	done, err := a.Client.Restore(ctx, req)
	if done.Config == nil {
		return done, err
	}
	c := guestformat.WithColons(*done.Config)
	unsafe, kept := guestformat.HostAccess(c, pve.GuestConfig{}), guestformat.TestDescription
	for key, value := range c.Entries() {
		if line := key + ": " + value; !slices.Contains(unsafe, line) || guestformat.IsIDMap(key) {
			kept += line + "\n"
		}
	}
	done.Config.Text = []byte(kept)
	return done, err
}

// idMapOf returns the lines of a container's ID mapping.
func idMapOf(c pve.GuestConfig) (lines []string) {
	for key, value := range guestformat.WithColons(c).Entries() {
		if guestformat.IsIDMap(key) {
			lines = append(lines, key+": "+value)
		}
	}
	return lines
}

// checkMemory keeps a test from making the kernel kill the node's guests.
func checkMemory(ctx context.Context, c pve.GuestConfig) error {
	mib, err := strconv.ParseUint(strings.TrimPrefix(c.Value("memory"), "current="), 10, 40)
	if err != nil {
		mib = 512 // Proxmox's default
	}
	host, err := mem.VirtualMemoryWithContext(ctx)
	if err == nil && mib<<20+spareBytes > host.Available {
		err = fmt.Errorf("it needs %s of memory, and this node has %s available: test it on another node", text.Bytes(mib<<20), text.Bytes(host.Available))
	}
	return err
}

// freeNumber returns a number without a guest, points or trash, all of which the removal would delete.
func (t *Tester) freeNumber(ctx context.Context) (string, error) {
	for range 100 {
		vmid := guestformat.FirstTestVMID + rand.IntN(guestformat.LastTestVMID-guestformat.FirstTestVMID+1)
		configs, err := t.Proxmox.GuestConfigs(vmid)
		if err != nil {
			return "", err
		}
		if _, err := t.Client.FindPoint(ctx, control.RestoreRequest{Guest: strconv.Itoa(vmid)}); err != nil && len(configs) == 0 {
			return strconv.Itoa(vmid), nil
		}
	}
	return "", fmt.Errorf("the guests' numbers from %d on are in use: leave some of them free", guestformat.FirstTestVMID)
}

// removeCopies removes all test copies on this node, even if ctx has ended.
func (t *Tester) removeCopies(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWait)
	defer cancel()
	configs, err := t.Proxmox.GuestConfigs(0)
	for _, c := range configs {
		if c.Node != t.node || !guestformat.IsTestCopy(c) {
			continue
		}
		if failure := t.remove(ctx, c); failure != nil {
			err = errors.Join(err, fmt.Errorf("remove the test copy %d: %w; then run trinas points test --clean", c.VMID, failure))
		}
	}
	return err
}

func (t *Tester) remove(ctx context.Context, c pve.GuestConfig) error {
	tool, vmid := toolFor(c), strconv.Itoa(c.VMID)
	if c.Value("lock") != "" {
		c.Text = []byte(guestformat.TestDescription) // its restore was interrupted
		if err := t.Proxmox.WriteGuest(c); err != nil {
			return err
		}
	}
	_, _ = run(ctx, tool, "stop", vmid) // it may not be running, and destroy refuses if it still is
	if _, err := run(ctx, tool, "destroy", vmid, "--purge", "1", "--destroy-unreferenced-disks", "1"); err != nil {
		return err
	}
	return t.removeDisks(ctx, vmid)
}

// removeDisks removes what Proxmox has left of a copy, or has moved to the trash.
func (t *Tester) removeDisks(ctx context.Context, vmid string) error {
	left, err := t.Client.Protection(ctx, "", vmid, false)
	for _, v := range left.Volumes {
		if len(v.Guests) == 0 {
			continue
		}
		files, listErr := t.Client.ListFiles(ctx, v.Volume, control.ListRequest{Path: text.Name(path.Join(image.Folder, vmid))})
		err = errors.Join(err, listErr)
		for _, f := range files {
			_, removeErr := t.Client.RemoveFile(ctx, v.Volume, control.RemoveRequest{Path: f.Path, DeleteSnapshots: true})
			err = errors.Join(err, removeErr)
		}
	}
	if err != nil {
		return err
	}
	trash, err := t.Client.Trash(ctx, "")
	for _, d := range trash {
		if d.Guest == vmid && err == nil {
			_, err = t.Client.EmptyTrash(ctx, d.Volume, vmid)
		}
	}
	return err
}

// Protected returns the guests that have scheduled points or copies, as MIRROR/GUEST or GUEST.
func Protected(ctx context.Context, client *control.Client) (guests []string, err error) {
	points, err := client.Protection(ctx, "", "", false)
	for _, v := range points.Volumes {
		if v.Error != "" {
			err = errors.Join(err, fmt.Errorf("the guests in %s are unknown: %s", v.Volume, v.Error))
		}
		for _, g := range v.Guests {
			if g.Schedule != nil && !g.NewestPoint.IsZero() && !slices.Contains(guests, g.Guest) {
				guests = append(guests, g.Guest)
			}
		}
	}
	all, mirrorsErr := client.Mirrors(ctx)
	for _, m := range all.Mirrors {
		for _, g := range m.Guests {
			if g.Copies > 0 && g.State != control.GuestRemoved && g.State != control.GuestTakenOver {
				guests = append(guests, m.Name+"/"+g.Guest)
			}
		}
	}
	return guests, errors.Join(err, mirrorsErr)
}
