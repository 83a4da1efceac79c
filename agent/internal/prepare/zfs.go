package prepare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/internal/filesystem"
	"trinas/agent/mounts"
	"trinas/replica/text"
)

// zfsPrefix marks a ZFS pool that has the name of a volume group. LVM allows no colon.
const zfsPrefix = "zfs:"

// readZFS adds the imported pools.
func (s *survey) readZFS(ctx context.Context) error {
	if _, err := os.Stat(filepath.Join(s.Machine.Root, "sys/module/zfs")); err != nil {
		return nil
	}
	out, err := s.Machine.Run(ctx, "zfs", "list", "-Hp", "-d", "0", "-o", "available,used,name")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for line := range strings.Lines(string(out)) {
		c := candidate{Name: strings.TrimSpace(line[strings.LastIndex(line, "\t")+1:]), Kind: kindZFS}
		if _, err := fmt.Sscan(line, &c.FreeBytes, &c.usedBytes); err != nil {
			return fmt.Errorf("read the output of zfs list: %w", err)
		}
		if err := errors.Join(s.addPoolMembers(ctx, &c), s.addPoolUse(&c)); err != nil {
			return err
		}
		if slices.ContainsFunc(s.shared, func(other candidate) bool { return other.Name == c.Name }) {
			c.Name = zfsPrefix + c.Name
		}
		s.shared = append(s.shared, c)
	}
	return err
}

// addPoolMembers asks ZFS, because a guest's disk may have the label of a pool with the same name.
func (s *survey) addPoolMembers(ctx context.Context, pool *candidate) error {
	out, err := s.Machine.Run(ctx, "zpool", "list", "-vHP", "-o", "multihost", pool.Name)
	for i, line := range strings.Split(string(out), "\n") {
		first, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if i == 0 {
			pool.isShared = first == "on"
		}
		if !filepath.IsAbs(first) { // a mirror, or a class of devices
			continue
		}
		if d, missing := findDevice(s.devices, first); missing == nil {
			pool.members = append(pool.members, d)
		} else {
			pool.lacksMember = true
		}
	}
	return err
}

func (s *survey) addPoolUse(pool *candidate) error {
	_, pool.isOwn = s.use.ZFSPools[pool.Name]
	all, err := mounts.Read(s.Machine.Root)
	for _, m := range all {
		if name, _, _ := strings.Cut(m.Source, "/"); m.Type == "zfs" && name == pool.Name {
			pool.isOwn, pool.hasRoot = true, pool.hasRoot || m.Dir == "/"
		}
	}
	return err
}

// inZFS plans the datasets of trinas-filesystems(7). The reservation keeps the host out of their space, and the
// quota keeps the guests out of the host's. The mount point is set last, so that no boot mounts a data directory
// without the dataset of its log.
func (p *planner) inZFS(ctx context.Context) error {
	pool := strings.TrimPrefix(p.Source.Name, zfsPrefix)
	name := pool + "/" + p.request.name()
	mounted, err := p.host.isMounted(name, p.Dir)
	if err != nil {
		return err
	}
	points, err := p.mountPoints(ctx, name)
	if err != nil {
		return err
	}
	if p.Exists = points[name] != ""; p.Exists {
		err = p.keepDataset(ctx, name)
	} else {
		err = p.createDataset(ctx, pool, name)
	}
	if err := cmp.Or(err, p.editFstab(nil, func(string) bool { return false })); err != nil {
		return err
	}
	log := name + "/log"
	if points[name] != p.Dir {
		if points[log] == "" && p.request.Purpose == ForData {
			p.add("zfs", "create", "-o", "recordsize=128K", "-o", "reservation="+sizeArgument(p.request.LogBytes), log)
		}
		p.add("zfs", "set", "mountpoint="+p.Dir, name) // this mounts both
		return nil
	}
	if !mounted {
		p.add("zfs", "mount", name)
	}
	if points[log] == p.Dir+"/log" {
		if mounted, err = p.host.isMounted(log, points[log]); !mounted {
			p.add("zfs", "mount", log)
		}
	}
	return err
}

// mountPoints returns those of all datasets. It refuses a conflict with the dataset name.
func (p *planner) mountPoints(ctx context.Context, name string) (map[string]string, error) {
	out, err := p.host.Machine.Run(ctx, "zfs", "list", "-Hp", "-t", "filesystem", "-o", "name,mountpoint,canmount,referenced")
	points := map[string]string{}
	for line := range strings.Lines(string(out)) {
		f := strings.Split(strings.TrimSpace(line), "\t")
		if len(f) != 4 {
			continue
		}
		const emptyBytes = 1 << 20
		used, _ := strconv.ParseUint(f[3], 10, 64) // -p prints a number
		switch points[f[0]] = f[1]; {
		case f[0] != name && f[1] == p.Dir && f[2] == "on":
			return nil, fmt.Errorf("dataset %s has the mount point %s: run zfs set canmount=noauto %[1]s, or name another directory with --dir", f[0], f[1])
		case f[0] == name && f[1] != p.Dir && (f[1] != "none" || used > emptyBytes):
			return nil, fmt.Errorf("dataset %s exists with the mount point %s: %s; otherwise name another directory with --dir", name, f[1], resumeAdvice)
		}
	}
	return points, err
}

func (p *planner) createDataset(ctx context.Context, pool, name string) (err error) {
	if p.SizeBytes, err = sizeIn(p.Source, p.request.SizeBytes); err != nil {
		return err
	}
	if p.request.Purpose == ForData && p.request.LogBytes > p.SizeBytes/2 {
		return fmt.Errorf("the log would take %s of %s: choose a larger --size, or lower log.limit", text.Bytes(p.request.LogBytes), text.Bytes(p.SizeBytes))
	}
	p.HostSpace = p.hostSpace()
	inherited, err := p.host.Machine.Properties(ctx, pool)
	words := []string{"zfs", "create"}
	for _, property := range slices.Concat(p.datasetProperties(inherited), spaceProperties(p.SizeBytes)) {
		words = append(words, "-o", property)
	}
	p.add(append(words, name)...)
	return err
}

func (p *planner) datasetProperties(inherited filesystem.Properties) []string {
	all := []string{"recordsize=16K", "compression=on", "sync=standard", "com.sun:auto-snapshot=false", "mountpoint=none"}
	if p.request.Purpose == ForLog {
		all[0] = "recordsize=128K"
	}
	if inherited["direct"] == "always" { // OpenZFS 2.2 lacks the property
		all = append(all, "direct=disabled")
	}
	return all
}

func spaceProperties(bytes uint64) []string {
	return []string{"quota=" + sizeArgument(bytes), "reservation=" + sizeArgument(bytes)}
}

// keepDataset accepts an existing dataset as it is. trinas check judges its properties.
func (p *planner) keepDataset(ctx context.Context, name string) error {
	properties, err := p.host.Machine.Properties(ctx, name)
	if err != nil {
		return err
	}
	p.SizeBytes = cmp.Or(properties.Bytes("quota"), properties.Bytes("used")+properties.Bytes("available"))
	if size := p.request.SizeBytes >> 20 << 20; size != 0 && size != p.SizeBytes {
		return fmt.Errorf("dataset %s has %s already: leave out --size, or run zfs set %s %[1]s",
			name, text.Bytes(p.SizeBytes), strings.Join(spaceProperties(size), " "))
	}
	return nil
}
