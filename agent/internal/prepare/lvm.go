package prepare

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"trinas/replica/text"
)

// ownTag marks the logical volumes that this package has created. It formats no others.
const ownTag = "trinas"

// physicalVolume is an entry of pvs.
type physicalVolume struct {
	Path      string `json:"pv_name"`
	Group     string `json:"vg_name"`
	FreeBytes uint64 `json:"vg_free,string"`
	Shared    string `json:"vg_shared"` // not empty with lvmlockd
}

// logicalVolume is an entry of lvs.
type logicalVolume struct {
	Group       string `json:"vg_name"`
	Name        string `json:"lv_name"`
	Layout      string `json:"lv_layout"`
	Bytes       uint64 `json:"lv_size,string"`
	ExtentBytes uint64 `json:"vg_extent_size,string"`
	UsedPercent string `json:"data_percent"` // empty for an inactive thin pool
	Pool        string `json:"pool_lv"`
	Tags        string `json:"lv_tags"`
	Discards    string `json:"discards"`
}

type lvmReport struct {
	PV []physicalVolume
	LV []logicalVolume
}

// askLVM returns an empty report on a host without LVM.
func (h Host) askLVM(ctx context.Context, program, fields string) (lvmReport, error) {
	var out struct{ Report [1]lvmReport }
	err := h.query(ctx, &out, program, "--reportformat", "json", "--units", "b", "--nosuffix", "--options", fields)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return out.Report[0], err
}

// readLVM adds the volume groups and the thin pools.
func (s *survey) readLVM(ctx context.Context) error {
	physical, err := s.askLVM(ctx, "pvs", "pv_name,vg_name,vg_free,vg_shared")
	if len(physical.PV) == 0 {
		return err
	}
	groups := map[string]int{} // indexes in s.shared
	for _, pv := range physical.PV {
		if pv.Group == "" {
			continue
		}
		if _, known := groups[pv.Group]; !known {
			groups[pv.Group], s.shared = len(s.shared), append(s.shared, s.newGroup(pv))
		}
		s.addPhysicalVolume(&s.shared[groups[pv.Group]], pv.Path)
	}
	logical, err := s.askLVM(ctx, "lvs", "vg_name,lv_name,lv_layout,lv_size,vg_extent_size,data_percent,pool_lv,lv_tags,discards")
	s.volumes = logical.LV
	for _, lv := range s.volumes {
		if i, known := groups[lv.Group]; known && lv.Layout == "thin,pool" {
			s.shared = append(s.shared, thinPool(s.shared[i], lv))
		}
	}
	return err
}

func (s *survey) newGroup(pv physicalVolume) candidate {
	shared, isStorage := s.use.VolumeGroups[pv.Group]
	c := candidate{Name: pv.Group, Kind: kindGroup, FreeBytes: pv.FreeBytes, isOwn: isStorage, isShared: shared || pv.Shared != ""}
	if strings.HasPrefix(pv.Group, "ceph-") {
		c.Unusable = "it belongs to Ceph"
	}
	return c
}

func (s *survey) addPhysicalVolume(group *candidate, path string) {
	d, missing := findDevice(s.devices, path)
	if missing != nil {
		group.Unusable = "one of its disks is missing"
		return
	}
	group.members = append(group.members, d)
	root, _ := s.Machine.MountOf("/")
	for _, volume := range d.tree() {
		group.isOwn, group.hasRoot = group.isOwn || volume.isMounted(), group.hasRoot || sameDevice(root.Source, volume.Path)
	}
}

func thinPool(group candidate, pool logicalVolume) candidate {
	c := group
	c.Name, c.Kind, c.FreeBytes, c.ignoresDiscards = pool.Group+"/"+pool.Name, kindThin, 0, pool.Discards == "ignore"
	if used, err := strconv.ParseFloat(pool.UsedPercent, 64); err == nil {
		c.FreeBytes = uint64(float64(pool.Bytes) * (100 - used) / 100)
		c.usedBytes = pool.Bytes - c.FreeBytes
	} else {
		c.Unusable = "it is not active (see lvchange --activate y)"
	}
	return c
}

func (p *planner) inLVM(ctx context.Context, s *survey) error {
	group, pool, isThin := strings.Cut(p.Source.Name, "/")
	path := "/dev/" + group + "/" + p.request.name()
	volumes, err := s.volumes, s.lvmErr
	if err != nil {
		return err
	}
	entry := fstabEntry{source: path, fsType: "ext4"} // not the UUID, which a snapshot would share
	if isThin {
		entry.options = []string{"discard"}
	}
	d, inactive := findDevice(s.devices, path)
	if inactive != nil {
		d = &device{Path: path}
	} else {
		if user := s.otherUser(d); user != "" {
			return refuse("%s", user)
		}
		own, exists, err := p.ownFileSystem(ctx, path)
		if err != nil {
			return err
		}
		entry.fsType, p.Exists = own.Type, exists
	}
	if i := slices.IndexFunc(volumes, func(lv logicalVolume) bool { return lv.Group == group && lv.Name == p.request.name() }); i < 0 {
		err = p.createVolume(isThin)
	} else if err = p.keepVolume(volumes[i], pool); inactive != nil {
		p.add("lvchange", "--activate", "y", path)
	}
	if err != nil {
		return err
	}
	if !p.Exists {
		p.formatVolume(path)
	}
	return p.mount(d, entry)
}

// createVolume lets LVM wipe the signatures that deleted volumes have left in the free space.
func (p *planner) createVolume(isThin bool) (err error) {
	if p.SizeBytes, err = sizeIn(p.Source, p.request.SizeBytes); err != nil {
		return err
	}
	p.HostSpace = p.hostSpace()
	size := "--size"
	if isThin {
		size = "--virtualsize"
		p.Warnings = append(p.Warnings, "a thin pool reserves nothing: if other volumes fill "+p.Source.Name+", this node is full too")
	}
	if p.Source.ignoresDiscards {
		p.Warnings = append(p.Warnings, p.Source.Name+" ignores discards, so deleted data keeps its space there: see lvchange --discards")
	}
	p.add("lvcreate", "--yes", "--addtag", ownTag, "--name", p.request.name(), size, sizeArgument(p.SizeBytes), p.Source.Name)
	return nil
}

// keepVolume accepts an existing volume if it is the requested one.
func (p *planner) keepVolume(lv logicalVolume, pool string) error {
	name, size := lv.Group+"/"+lv.Name, p.request.SizeBytes>>20<<20
	switch p.SizeBytes = lv.Bytes; {
	case lv.Pool != pool:
		return fmt.Errorf("the logical volume %s exists in %s: name that source, or another directory with --dir",
			name, strings.TrimSuffix(lv.Group+"/"+lv.Pool, "/"))
	case !p.Exists && !slices.Contains(strings.Split(lv.Tags, ","), ownTag):
		return fmt.Errorf("the logical volume %s exists, and is not from trinas prepare: %s; otherwise name another directory with --dir", name, resumeAdvice)
	case size != 0 && (size > lv.Bytes || size+lv.ExtentBytes <= lv.Bytes): // LVM rounds up
		return fmt.Errorf("the logical volume %s has %s already: leave out --size, or enlarge it with lvextend --resizefs --size SIZE %[1]s",
			name, text.Bytes(lv.Bytes))
	}
	return nil
}

// formatVolume adds a step that examines the volume first. The plan cannot see into an inactive one.
func (p *planner) formatVolume(path string) {
	step := p.mkfs(path)
	mkfs := step.do
	step.Text += " (only if it is blank)"
	step.do = func(ctx context.Context) error {
		if _, exists, err := p.ownFileSystem(ctx, path); exists || err != nil {
			return err
		}
		d, err := p.host.blankVolume(ctx, path)
		if err == nil {
			err = eraseEdges(d)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return mkfs(ctx)
	}
	p.Steps = append(p.Steps, step)
}

// blankVolume returns the device of a logical volume, unless that has a user or a signature.
func (h Host) blankVolume(ctx context.Context, path string) (*device, error) {
	s, err := h.survey(ctx)
	if err != nil {
		return nil, err
	}
	d, err := findDevice(s.devices, path)
	if err != nil {
		return nil, err
	}
	if user := s.otherUser(d); user != "" {
		return nil, refuse("%s", user)
	}
	return d, errors.Join(checkIdle(d), s.checkUnsigned(ctx, d))
}
