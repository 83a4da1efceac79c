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

func (h Host) logicalVolumes(ctx context.Context) ([]logicalVolume, error) {
	report, err := h.askLVM(ctx, "lvs", "vg_name,lv_name,lv_layout,lv_size,vg_extent_size,data_percent,pool_lv,lv_tags,discards")
	return report.LV, err
}

// lvmSources lists the volume groups and the thin pools.
func (h Host) lvmSources(ctx context.Context, devices []device) ([]Source, error) {
	report, err := h.askLVM(ctx, "pvs", "pv_name,vg_name,vg_free")
	if len(report.PV) == 0 {
		return nil, err
	}
	var all []Source
	groups := map[string]int{} // indexes in all
	for _, pv := range report.PV {
		if pv.Group == "" {
			continue
		}
		if _, known := groups[pv.Group]; !known {
			groups[pv.Group], all = len(all), append(all, Source{Name: pv.Group, Kind: kindGroup, FreeBytes: pv.FreeBytes})
		}
		group := &all[groups[pv.Group]]
		d, missing := findDevice(devices, pv.Path)
		if group.storedOn(d); missing != nil {
			group.Unusable = "one of its disks is missing"
		} else if strings.HasPrefix(pv.Group, "ceph-") {
			group.Unusable = "it belongs to Ceph"
		}
	}
	volumes, err := h.logicalVolumes(ctx)
	for _, lv := range volumes {
		if i, known := groups[lv.Group]; known && lv.Layout == "thin,pool" {
			all = append(all, thinSource(all[i], lv))
		}
	}
	return all, err
}

func thinSource(group Source, pool logicalVolume) Source {
	s := group
	s.Name, s.Kind, s.FreeBytes, s.ignoresDiscards = pool.Group+"/"+pool.Name, kindThin, 0, pool.Discards == "ignore"
	if used, err := strconv.ParseFloat(pool.UsedPercent, 64); err == nil {
		s.FreeBytes = uint64(float64(pool.Bytes) * (100 - used) / 100)
	} else {
		s.Unusable = "it is not active (see lvchange --activate y)"
	}
	return s
}

func (p *planner) inLVM(ctx context.Context, devices []device) error {
	group, pool, isThin := strings.Cut(p.Source.Name, "/")
	path := "/dev/" + group + "/" + p.request.name()
	volumes, err := p.host.logicalVolumes(ctx)
	if err != nil {
		return err
	}
	entry := fstabEntry{source: path, fsType: "ext4"} // not the UUID, which a snapshot would share
	if isThin {
		entry.options = []string{"discard"}
	}
	d, inactive := findDevice(devices, path)
	if d.Path = path; inactive == nil {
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
		if err := errors.Join(p.host.checkUnused(device{Path: path}), p.host.checkUnsigned(ctx, path)); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return mkfs(ctx)
	}
	p.Steps = append(p.Steps, step)
}
