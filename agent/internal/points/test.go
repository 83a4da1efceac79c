package points

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/ha"
	"trinas/agent/internal/takeover"
	"trinas/agent/internal/timing"
	"trinas/agent/pve"
	"trinas/replica"
)

// Tester starts throw-away copies of guests on this node.
type Tester struct {
	Client  *control.Client
	Proxmox pve.Dir
	TaskDir string        // Proxmox's list of this node's tasks, and their logs
	VMID    int           // of the copies; 0: the node's default
	Timeout time.Duration // for a copy to start, and again for it to answer
	// BackupWait is how long a backup may delay the removal of a copy.
	BackupWait time.Duration
	// Privileged allows privileged containers from other sites.
	Privileged bool
	// Tell announces a long wait.
	Tell func(message string)

	node     string // Proxmox's name of this node
	diskless bool
	note     pve.TestCopy  // of the copy that may exist
	starting chan struct{} // closed when the command that starts the copy has ended; nil without one
	left     error         // why the last attempt has not removed all copies
}

// ErrBusy means that another process has this node's copy.
var ErrBusy = errors.New("another test is running on this node")

// Begin makes sure that no other test runs on this node. cleanUp is a command that removes the copy if
// this process is killed, or nil.
func (t *Tester) Begin(ctx context.Context, runDir string, cleanUp []string) (end func(), err error) {
	st, err := t.Client.Status(ctx)
	if err == nil && st.Status == nil {
		err = replica.ErrNoIdentity
	}
	if err != nil {
		return nil, err
	}
	if t.diskless = st.Node.Diskless != ""; t.Proxmox.Present() {
		t.node = ha.LocalNode(t.Proxmox, st.Node.Name)
	}
	if t.node == "" {
		return nil, fmt.Errorf("a test starts a guest, and Proxmox is not running on %s: run it on a node of Proxmox", st.Node.Name)
	}
	if t.VMID == 0 {
		if t.VMID, err = defaultVMID(t.Proxmox, t.node); err != nil {
			return nil, err
		}
	}
	lock, err := lockDir(filepath.Join(runDir, "test"))
	for tries := 0; errors.Is(err, datadir.ErrInUse) && tries < 10 && timing.Sleep(ctx, 100*time.Millisecond) == nil; tries++ {
		lock, err = lockDir(filepath.Join(runDir, "test")) // its process may be ending
	}
	if errors.Is(err, datadir.ErrInUse) {
		return nil, fmt.Errorf("%w: wait for it, or see systemctl status trinas-test trinas-test-clean", ErrBusy)
	} else if err != nil {
		return nil, err
	}
	cancel := func() {}
	if t.note, err = t.Proxmox.TestCopy(t.node); err == nil && cleanUp != nil {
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

// defaultVMID derives a node's number from its ID in corosync. Proxmox keeps statistics for every number
// that it has seen, and backup jobs exclude guests by number, so it must not change.
func defaultVMID(dir pve.Dir, node string) (int, error) {
	cluster, err := dir.Corosync()
	if errors.Is(err, fs.ErrNotExist) {
		nodes, err := dir.Nodes()
		return pve.FirstTestVMID + 1 + slices.Index(nodes, node), err // a single node gets the ID 1 if it founds a cluster
	} else if err != nil {
		return 0, err
	}
	id := cluster.Node(node).ID
	if id == 0 || id > pve.LastTestVMID-pve.FirstTestVMID {
		return 0, fmt.Errorf("corosync.conf has no ID below 10000 for %s, from which to derive the number of its test copies: set pve.test_vmid in trinas.toml", node)
	}
	return pve.FirstTestVMID + int(id), nil
}

// Result is the outcome of one test.
type Result struct {
	control.TestedGuest
	Copy    int      `json:"copy"`               // the number of this node's copies
	LeftOut []string `json:"left_out,omitempty"` // the entries of the configuration that the copy lacks
	Notes   []string `json:"notes,omitempty"`    // of the restore

	// Template is set for a guest that can never be started.
	Template bool `json:"-"`
}

// failure is a fault of the restore point. Every other error is an obstacle that says nothing about it.
type failure struct{ error }

var errTemplate = errors.New("it is a template, which cannot be started: test one of its clones")

// Test tests the newest point of a guest, or its newest copy in a mirror, and records the result. An error
// means that there is no result, or that it is not recorded. Left says whether the copy is gone.
func (t *Tester) Test(ctx context.Context, mirror, guest string) (result Result, err error) {
	req := control.RestoreRequest{Mirror: mirror, Guest: guest}
	if mirror == "" {
		req.At = time.Now().Add(time.Hour) // a time excludes the trash
	}
	t.Clean(ctx) // first, because the point may expire while this waits for a backup
	point, err := t.Client.FindPoint(ctx, req)
	if err != nil {
		return result, err
	}
	req.At, req.From, req.Volume, req.As = time.Time{}, point.ID, point.Volume, strconv.Itoa(t.VMID)
	result.TestedGuest = control.TestedGuest{Guest: guest, Mirror: point.Mirror, Volume: point.Volume, Test: control.Test{Point: point.ID}}
	result.Copy = t.VMID
	if t.left == nil {
		defer t.Clean(ctx)
	}

	began := time.Now()
	result.Result, err = t.try(ctx, req, &result)
	result.Time, result.TookSec = time.Now().UTC().Truncate(time.Second), time.Since(began).Round(100*time.Millisecond).Seconds()
	switch _, failed := errors.AsType[failure](err); {
	case ctx.Err() != nil:
		result.Result, result.Error = control.TestUntested, "the test was interrupted"
		return result, nil
	case failed:
		result.Result, result.Error = control.TestFailed, err.Error()
	case err != nil:
		result.Result, result.Error, result.Template = control.TestUntested, err.Error(), errors.Is(err, errTemplate)
	}
	if result.Template || t.diskless {
		return result, nil
	}
	if err := t.Client.RecordTest(ctx, result.TestedGuest); err != nil {
		return result, fmt.Errorf("record the test of guest %s: %w", guest, err)
	}
	return result, nil
}

// try restores and starts a copy, and notes in result how that differs from the guest.
func (t *Tester) try(ctx context.Context, req control.RestoreRequest, result *Result) (outcome string, err error) {
	if t.diskless {
		return "", errors.New("this node runs without its data disk, and cannot record a result: test it on another node")
	}
	if t.left != nil {
		return "", errors.New("the copy of an earlier test is not removed yet: see trinas health")
	}
	agent := &isolating{Client: t.Client}
	if req.Mirror == "" {
		vmid, _ := strconv.Atoi(req.Guest)
		configs, err := t.Proxmox.GuestConfigs(vmid)
		if err != nil {
			return "", err
		}
		agent.original = configs[vmid]
	}
	req.Privileged = t.Privileged || agent.original.Kind == "ct" && agent.original.Value("unprivileged") != "1"
	if err := t.checkNumber(ctx); err != nil {
		return "", err
	}
	dryRun := req
	dryRun.DryRun = true
	plan, err := agent.Restore(ctx, dryRun)
	switch {
	case err != nil:
		return "", err
	case plan.Config == nil:
		return "", failure{errors.New("no configuration was saved with its disks")}
	case plan.Config.Value("template") == "1":
		return "", errTemplate
	case plan.NoStart:
		return "", errors.New("its lxc.idmap is not taken over from another site: test it with trinas restore --as, and add that by hand")
	case !slices.Equal(idMapOf(*plan.Config), idMapOf(agent.original)):
		return "", errors.New("its lxc.idmap has changed since its newest point: repeat the test after the next one")
	}
	result.Notes, result.LeftOut = plan.Notes, agent.leftOut
	if err := cmp.Or(t.checkStorages(*plan.Config), checkMemory(ctx, *plan.Config)); err != nil {
		return "", err
	}
	now := time.Now().UTC()
	t.note = pve.TestCopy{VMID: t.VMID, Created: now, Due: now.Add(2*t.Timeout + t.BackupWait + 2*removeWait)}
	_ = t.Proxmox.SetTestCopy(t.node, t.note) // without quorum the restore fails too; Clean reports other causes if they matter
	if _, err := takeover.RestoreGuest(ctx, agent, t.Proxmox, req, plan, agent.confirmed()); err != nil {
		return "", err
	}
	outcome, err = t.boot(ctx, *plan.Config)
	if _, failed := errors.AsType[failure](err); failed {
		if key := neededEntry(*plan.Config, agent.leftOut); key != "" {
			return "", fmt.Errorf("it may need %s, which a test leaves out: try trinas restore --as (%s)", key, err.Error())
		}
	}
	return outcome, err
}

// checkNumber refuses a number with a guest, disks, points or trash, which the removal would delete.
func (t *Tester) checkNumber(ctx context.Context) error {
	vmid := strconv.Itoa(t.VMID)
	configs, configsErr := t.Proxmox.GuestConfigs(t.VMID)
	stored, storedErr := t.Client.Protection(ctx, "", vmid, false)
	trash, trashErr := t.Client.Trash(ctx, "")
	if err := cmp.Or(configsErr, storedErr, trashErr); err != nil {
		return err
	}
	used := len(configs) > 0
	for _, v := range stored.Volumes {
		used = used || len(v.Guests) > 0
	}
	for _, d := range trash {
		used = used || d.Guest == vmid
	}
	if used {
		return fmt.Errorf("the number for its copy, %s, has a guest, disks or trash: remove them, or set pve.test_vmid in trinas.toml", vmid)
	}
	return nil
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
