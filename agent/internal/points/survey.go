package points

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// machine is the virtual machine that has the overlays of a point's disks. Whatever its programs change
// on those disks is lost with the overlays.
type machine interface {
	// run returns the output of a program. The error is a *programError if the machine still works.
	run(args ...string) (string, error)
	// putKey writes keyFile.
	putKey(key []byte) error
}

// programError is the failure of a program in the machine.
type programError struct {
	program string
	status  int
	said    string
}

func (e *programError) Error() string {
	line, _, _ := strings.Cut(e.said, "\n") // the rest is advice for somebody inside the machine
	return cmp.Or(lastWords(line), fmt.Sprintf("%s has failed with status %d", e.program, e.status))
}

// failedWith reports whether a program has ended with this exit status.
func failedWith(err error, status int) bool {
	failure, ok := errors.AsType[*programError](err)
	return ok && failure.status == status
}

// maxDepth bounds the layers between a disk and a file system. A partition can contain its own table.
const maxDepth = 8

// maxDevices bounds the devices that are examined.
const maxDevices = 1024

// device is a disk, partition or volume in the machine.
type device struct {
	path  string
	name  string // as the admin knows it
	depth int    // 0 for a disk
	note  string // names the original, if it is an LVM snapshot or lies in one
	signature
}

// inner returns a device that lies on d.
func (d device) inner(path, name string) device {
	return device{path: path, name: name, depth: d.depth + 1, note: d.note}
}

// signature is what blkid finds on a device.
type signature struct {
	kind   string // such as "ext4" or "LVM2_member"
	usage  string // "filesystem", "raid", "crypto" or "other"
	uuid   string
	member string // tells apart the devices that share the uuid
	table  string // the kind of its partition table
}

// survey descends from the disks to their file systems, and mounts those. Each device that it meets gets
// an entry in the contents.
type survey struct {
	*Contents
	machine machine
	keys    Keys
	// fatal is the first error that is not about one device. No program runs after it.
	fatal error
	// These are members of something that can span devices. They wait until the others are known.
	raid, lvm, btrfs []device
	// These count what was examined or created. They also make names in the machine unique.
	examined, mapped, arrays int
	// groups has the names and UUIDs of the active volume groups.
	groups map[string]bool
	// dynamic is set if there is a dynamic disk of Windows.
	dynamic bool
}

// release undoes what the machine has assembled at its start, where equal names and UUIDs were decided by
// chance. Without udev, nothing is assembled again unasked. A RAID resync is slowed to a halt, because it
// would fill the overlays, which are in the host's memory. It then lists the disks with their SCSI addresses.
const release = `{ udevadm settle; udevadm control --exit; dmsetup remove_all; mdadm --stop --scan; dmsetup remove_all
btrfs device scan --forget; modprobe md_mod; echo 1 | tee /proc/sys/dev/raid/speed_limit_m*; } >&2
lsblk --nodeps --noheadings --raw --output HCTL,PATH`

// mountAll mounts each file system of the machine's disks at a directory of its own. disks are their
// names. It fails only if the machine does, or the question for a key.
func mountAll(m machine, disks []string, keys Keys, contents *Contents) error {
	s := &survey{Contents: contents, machine: m, keys: keys, groups: map[string]bool{}}
	listed, err := s.run("sh", "-c", release)
	if err != nil {
		return fmt.Errorf("list the disks: %w", err)
	}
	paths := diskPaths(listed)
	for i, name := range disks {
		if paths[i] == "" {
			s.notShown(name, "", "libguestfs does not see this disk")
			continue
		}
		s.examine(device{path: paths[i], name: name})
	}
	if s.dynamic {
		s.openDynamicDisks()
	}
	// Arrays come first, because a volume group more often lies on them than below them.
	for len(s.raid)+len(s.lvm) > 0 {
		if len(s.raid) > 0 {
			s.assembleArrays(take(&s.raid))
		} else {
			s.activateGroups(take(&s.lvm))
		}
	}
	s.mountBtrfs(s.btrfs)
	return s.fatal
}

func take(waiting *[]device) (all []device) {
	all, *waiting = *waiting, nil
	return all
}

// diskPaths reads lines such as "2:0:5:0 /dev/sdc". libguestfs gives the nth disk the SCSI target n. The
// letters are in the order in which the kernel has finished with the disks.
func diskPaths(listed string) map[int]string {
	paths := map[int]string{}
	for line := range strings.Lines(listed) {
		var host, channel, target, unit int
		var path string
		if _, err := fmt.Sscanf(line, "%d:%d:%d:%d %s", &host, &channel, &target, &unit, &path); err == nil {
			paths[target] = path
		}
	}
	return paths
}

func (s *survey) run(args ...string) (string, error) {
	if s.fatal != nil {
		return "", s.fatal
	}
	out, err := s.machine.run(args...)
	if _, ok := errors.AsType[*programError](err); !ok {
		s.fatal = err
	}
	return out, err
}

// examine finds out what a device holds, and accounts for it.
func (s *survey) examine(d device) {
	if s.examined++; s.examined > maxDevices || d.depth > maxDepth {
		s.notShown(d.name, "", fmt.Sprintf("the limit of %d devices in %d layers is reached", maxDevices, maxDepth))
		return
	}
	var err error
	if d.signature, err = s.probe(d.path); err != nil {
		s.notShown(d.name, "", err.Error())
		return
	}
	// A disk can keep the signature of an earlier file system in front of its first partition.
	partitioned := d.table != "" && (d.kind == "" || d.depth == 0 && d.usage == "filesystem" && d.kind != "iso9660")
	if partitioned && s.openPartitions(d) {
		return
	}
	switch d.kind {
	case "":
		s.notShown(d.name, "", "it has no known signature: it is unused, damaged, or encrypted without a header")
	case "swap", "swsuspend":
		s.noFiles(d.name, d.kind, "swap space")
	case "jbd", "xfs_external_log":
		s.noFiles(d.name, d.kind, "journal of another file system")
	case "crypto_LUKS":
		s.unlock(d)
	case "linux_raid_member":
		s.raid = append(s.raid, d)
	case "LVM2_member":
		s.lvm = append(s.lvm, d)
	case "btrfs":
		s.btrfs = append(s.btrfs, d)
	case "xfs": // a snapshot or a cloned disk has the UUID of its original
		s.show(d, FileSystem{Name: d.name}, "nouuid")
	default:
		if d.usage != "filesystem" || d.kind == "zfs_member" {
			s.notShown(d.name, d.kind, "trinas cannot open this format: use trinas restore --as, and read it in the copy")
			return
		}
		s.show(d, FileSystem{Name: d.name})
	}
}

// The exit statuses of blkid.
const (
	blkidNothing   = 2
	blkidAmbiguous = 8
)

func (s *survey) probe(path string) (found signature, err error) {
	out, err := s.run("blkid", "--probe", "--output", "export", path)
	switch {
	case failedWith(err, blkidNothing):
		return found, nil
	case failedWith(err, blkidAmbiguous):
		return found, errors.New("it has the signatures of several formats")
	}
	fields := map[string]*string{"TYPE": &found.kind, "USAGE": &found.usage, "UUID": &found.uuid, "UUID_SUB": &found.member, "PTTYPE": &found.table}
	for line := range strings.Lines(out) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), "="); fields[key] != nil {
			*fields[key] = value
		}
	}
	return found, err
}

// show mounts a file system, and accounts for it.
func (s *survey) show(d device, fs FileSystem, options ...string) {
	if err := s.mount(d, fs, options...); err != nil {
		s.notShown(fs.Name, d.kind, err.Error())
	}
}

// mountScript gets a directory, a type, options and a device. mount's own message is the same for most causes,
// so the kernel's last words are preferred.
const mountScript = `mkdir "$1" && dmesg --clear || exit
said=$(mount -t "$2" -o "$3" "$4" "$1" 2>&1) && exit
rmdir "$1"; dmesg --notime --level err,warn | head -n 1; echo "$said"; exit 1`

// mount adds fs to the contents if it succeeds.
func (s *survey) mount(d device, fs FileSystem, options ...string) error {
	fs.Name, fs.Type = s.freeName(fs.Name), d.kind
	fs.Note = strings.Trim(d.note+"; "+fs.Note, "; ")
	_, err := s.run("sh", "-c", mountScript, "sh", path.Join("/sysroot", fs.Name), d.kind, strings.Join(append([]string{"ro"}, options...), ","), d.path)
	if err != nil {
		return fmt.Errorf("it cannot be mounted: %w", err)
	}
	s.FileSystems = append(s.FileSystems, fs)
	return nil
}

// mapperName returns a new name for a device of the device mapper.
func (s *survey) mapperName() string {
	s.mapped++
	return "trinas" + strconv.Itoa(s.mapped) // without a hyphen, it cannot be a logical volume's
}

// groupBy keeps the order of the devices.
func groupBy(devices []device, key func(device) string) (groups [][]device) {
	for _, d := range devices {
		if at := slices.IndexFunc(groups, func(g []device) bool { return key(g[0]) == key(d) }); at >= 0 {
			groups[at] = append(groups[at], d)
		} else {
			groups = append(groups, []device{d})
		}
	}
	return groups
}

// separateCopies handles cloned disks and snapshots. members claim to be one array, group or file system,
// and id tells them apart. If all are copies of one device, each is a set of its own. If only some are
// copies, any choice could mix two states, so they are listed as not shown.
func (s *survey) separateCopies(members []device, id func(device) string) [][]device {
	switch len(groupBy(members, id)) {
	case len(members):
		return [][]device{members}
	case 1:
		return slices.Collect(slices.Chunk(members, 1))
	}
	s.noneShown(members, fmt.Sprintf("some of %s are copies of each other, and it is unknown which belong together", namesOf(members)))
	return nil
}

func (s *survey) noneShown(members []device, reason string) {
	for _, d := range members {
		s.notShown(d.name, d.kind, reason)
	}
}

func namesOf(devices []device) string {
	var names []string
	for _, d := range devices {
		names = append(names, d.name)
	}
	return strings.Join(names, ", ")
}

func pathsOf(devices []device) (paths []string) {
	for _, d := range devices {
		paths = append(paths, d.path)
	}
	return paths
}

func uuidOf(d device) string   { return d.uuid }
func memberOf(d device) string { return d.member }
