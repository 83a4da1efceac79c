package prepare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/replica/disk"
)

// Purpose is the use of a new file system.
type Purpose int

// The purposes. A data directory includes its log.
const (
	ForData Purpose = iota
	ForPool
	ForLog
)

// Request says what to prepare.
type Request struct {
	Source    string // a Source's name, or any path of a device
	Dir       string // the mount point: absolute, clean and without links
	Purpose   Purpose
	SizeBytes uint64 // 0: the default
	LogBytes  uint64 // to reserve for the log on ZFS
}

// name returns that of the logical volume or the dataset.
func (r Request) name() string {
	base := filepath.Base(r.Dir)
	if strings.HasPrefix(base, "trinas") {
		return base
	}
	return "trinas-" + base
}

// plainName matches the names and paths that need no escapes in fstab, LVM and ZFS.
var plainName = regexp.MustCompile(`^[A-Za-z0-9_./-]{1,100}$`)

// Plan is what remains to be done for a Request.
type Plan struct {
	Source    Source   `json:"source"`
	Dir       string   `json:"directory"`
	SizeBytes uint64   `json:"size_bytes"`
	Exists    bool     `json:"exists"` // the file system is there already, and keeps its content
	Steps     []Step   `json:"steps"`
	Warnings  []string `json:"warnings"`
	Erases    bool     `json:"erases"` // the source is a device, and loses all its content
	// HostSpace is set if the plan takes space from a volume group or a pool.
	HostSpace *HostSpace `json:"host_space,omitempty"`

	host    Host
	request Request
}

// HostSpace is what the rest of the host has, now and when the new file system is full.
type HostSpace struct {
	UsedBytes uint64 `json:"used_bytes"` // in a thin pool or a ZFS pool
	Source    Change `json:"source_free"`
	Root      Change `json:"root_free"`
}

// Change is an amount of space before and after a plan.
type Change struct {
	BeforeBytes uint64 `json:"before_bytes"`
	AfterBytes  uint64 `json:"after_bytes"`
}

// Step is one change to the host.
type Step struct {
	Text    string   `json:"text"`
	Command []string `json:"command,omitempty"`

	do func(context.Context) error
}

// planner builds one Plan.
type planner struct{ Plan }

// Plan examines the host, and changes nothing.
func (h Host) Plan(ctx context.Context, r Request) (Plan, error) {
	if !plainName.MatchString(r.Dir) {
		return Plan{}, fmt.Errorf("directory %q: it may have up to 100 letters, digits and the characters _./-; choose another with --dir", r.Dir)
	}
	return bounded(ctx, func(ctx context.Context) (Plan, error) {
		p := planner{Plan{host: h, request: r, Dir: r.Dir, Steps: []Step{}, Warnings: []string{}}}
		if err := p.build(ctx); err != nil {
			return Plan{}, fmt.Errorf("cannot prepare %s: %w", r.Source, err)
		}
		return p.Plan, nil
	})
}

func (p *planner) build(ctx context.Context) error {
	s, err := p.host.survey(ctx)
	if err != nil {
		return err
	}
	if filepath.IsAbs(p.request.Source) {
		d, err := findDevice(s.devices, p.request.Source)
		if err != nil {
			return err
		}
		source, content := s.deviceSource(ctx, d)
		if err := p.use(source); err != nil {
			return err
		}
		return p.onDevice(ctx, d, content)
	}
	i := slices.IndexFunc(s.shared, func(c candidate) bool { return c.Name == p.request.Source })
	if i < 0 {
		return cmp.Or(s.lvmErr, s.zfsErr, errors.New("it is no device, volume group, thin pool or ZFS pool: trinas prepare lists what this host offers"))
	}
	if err := p.use(s.judge(s.shared[i])); err != nil {
		return err
	}
	if p.Source.Kind == kindZFS {
		return p.inZFS(ctx)
	}
	return p.inLVM(ctx, s)
}

func (p *planner) hostSpace() *HostSpace {
	left := p.Source.FreeBytes - p.SizeBytes
	root, _ := disk.OS(p.host.Machine.Root).Space() // statfs does not fail for the root
	space := &HostSpace{p.Source.usedBytes, Change{p.Source.FreeBytes, left}, Change{root.FreeBytes, root.FreeBytes}}
	if p.Source.Kind == kindZFS && p.Source.hasRoot {
		space.Root.AfterBytes = min(root.FreeBytes, left)
	}
	return space
}

func (p *planner) use(s Source) error {
	if p.Source = s; s.Unusable != "" {
		return refuse("%s", s.Unusable)
	}
	if s.Doubt != "" {
		p.Warnings = append(p.Warnings, s.Name+" is not recommended: "+s.Doubt)
	}
	if s.Rotational && p.request.Purpose != ForPool {
		p.Warnings = append(p.Warnings, s.Name+" is on a hard disk, and every write of a guest waits for the log there: prefer an SSD, and add hard disks with --pool")
	}
	return nil
}

// command returns a step that runs a program.
func (p *planner) command(words ...string) Step {
	return Step{Text: strings.Join(words, " "), Command: words, do: func(ctx context.Context) error {
		_, err := p.host.Machine.Run(ctx, words[0], words[1:]...)
		return err
	}}
}

func (p *planner) add(words ...string) { p.Steps = append(p.Steps, p.command(words...)) }

// isMounted reports whether a device or a dataset is mounted at dir. It refuses a directory that has anything else.
func (h Host) isMounted(source, dir string) (bool, error) {
	if m, ok := h.Machine.MountOf(dir); ok && m.Dir == dir {
		if m.Source == source || sameDevice(m.Source, source) {
			return true, nil
		}
		return false, fmt.Errorf("%s is mounted at %s already: for a further disk, add --pool or --dir; if that one has failed, run umount --lazy %[2]s first",
			m.Source, dir)
	}
	entries, err := os.ReadDir(dir)
	if len(entries) > 0 {
		err = fmt.Errorf("a mount at %s would hide %q", dir, entries[0].Name())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("%w: choose an empty directory with --dir", err)
	}
	return false, nil
}

// recheck examines the host again, because the question may have waited for hours.
func (p Plan) recheck(ctx context.Context) error {
	if len(p.Steps) == 0 {
		return nil
	}
	now, err := p.host.Plan(ctx, p.request)
	if err == nil && (!slices.Equal(now.Source.identities, p.Source.identities) || now.Source.Doubt != p.Source.Doubt || now.Exists != p.Exists) {
		return fmt.Errorf("cannot prepare %s: its disk or its content has changed since the plan: run trinas prepare again", p.Source.Name)
	}
	return err
}

// Run carries out the steps. When ctx ends, it completes the current one.
func (p Plan) Run(ctx context.Context) error {
	if err := p.recheck(ctx); err != nil {
		return err
	}
	for i, step := range p.Steps {
		err := ctx.Err()
		if err == nil {
			err = step.do(context.WithoutCancel(ctx))
		}
		if err != nil {
			return fmt.Errorf("prepare %s, step %d of %d: %w; repeat the command to continue", p.Source.Name, i+1, len(p.Steps), err)
		}
	}
	return nil
}
