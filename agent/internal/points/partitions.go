package points

import (
	"fmt"
	"path"
	"strings"
)

// partition is an entry of a partition table. Its sectors have 512 bytes.
type partition struct {
	number         int
	start, sectors uint64
	kind           string // a GUID, or a byte such as "0x83"
}

func parsePartitions(listed string) (all []partition, err error) {
	for line := range strings.Lines(listed) {
		var p partition
		if n, _ := fmt.Sscan(line, &p.number, &p.start, &p.sectors, &p.kind); n < 3 { // some tables have no kinds
			return nil, fmt.Errorf("partx has printed %q", line)
		}
		all = append(all, p)
	}
	return all, nil
}

func (p partition) isExtended() bool { return p.kind == "0x5" || p.kind == "0xf" || p.kind == "0x85" }

func (p partition) isDynamic() bool {
	return p.kind == "0x42" || p.kind == "af9b60a0-1431-4f62-bc68-3311714a69ad"
}

// purpose names the kinds of partition that normally have no signature.
func (p partition) purpose() string {
	switch p.kind {
	case "21686148-6449-6e6f-744e-656564454649", "83bd6b9d-7f41-11dc-be0b-001560b84f0f":
		return "boot loader"
	case "e3c9e316-0b5c-4db8-817d-f92df00215ae", "5808c8aa-7e8f-42e0-85d2-e1e90434cfb3":
		return "reserved by Windows"
	case "6a945a3b-1dd2-11b2-99a6-080020736631":
		return "reserved by ZFS"
	case "0x82", "0657fd6d-a4ab-43c4-84e5-0933c84b4f4f", "516e7cb5-6ecf-11d6-8ff8-00022d09712b":
		return "swap space"
	}
	return ""
}

// openPartitions accounts for a device with a partition table. It returns false, and does nothing, if the
// device has a signature of its own and no partitions.
func (s *survey) openPartitions(d device) bool {
	var all []partition
	listed, err := s.run("partx", "--noheadings", "--raw", "--output", "NR,START,SECTORS,TYPE", "-", d.path)
	if err == nil {
		all, err = parsePartitions(listed)
	}
	switch {
	case len(all) == 0 && d.kind != "":
		return false
	case d.table == "PMBR": // only the protective MBR of a GPT is valid
		s.notShown(d.name, "gpt", "its partition table is damaged, or is that of a larger disk")
	case err != nil:
		s.notShown(d.name, d.table, fmt.Sprintf("its partition table cannot be read: %v", err))
	case len(all) == 0:
		s.noFiles(d.name, d.table, "empty partition table")
	default:
		s.noFiles(d.name, d.table, "partition table")
	}
	for _, p := range all {
		s.openPartition(d, p)
	}
	return true
}

func (s *survey) openPartition(d device, p partition) {
	name := fmt.Sprintf("%s-part%d", d.name, p.number)
	switch {
	case p.isExtended():
		s.noFiles(name, "", "extended partition")
		return
	case p.isDynamic():
		s.dynamic = true
		s.notShown(name, "ldm", "it is part of a dynamic disk of Windows: volumes that lack a disk are neither shown nor listed")
		return
	}
	// The kernel has nodes for the partitions of disks only.
	part := d.inner(fmt.Sprintf("%s%d", d.path, p.number), name)
	create := []string{"test", "-b", part.path}
	if d.depth > 0 {
		mapped := s.mapperName()
		part.path = path.Join("/dev/mapper", mapped)
		create = []string{"dmsetup", "create", mapped, "--table", fmt.Sprintf("0 %d linear %s %d", p.sectors, d.path, p.start)}
	}
	if _, err := s.run(create...); err != nil {
		s.notShown(name, "", "it cannot be opened: it may lie beyond the end of "+d.name)
		return
	}
	if p.purpose() != "" {
		// The kind is only a label, so a signature counts for more.
		if found, err := s.probe(part.path); err == nil && found == (signature{}) {
			s.noFiles(name, "", p.purpose())
			return
		}
	}
	s.examine(part)
}

// openDynamicDisks examines the volumes that are whole.
func (s *survey) openDynamicDisks() {
	// After a failure there are no volumes, and their partitions are listed as not shown anyway.
	listed, _ := s.run("sh", "-c", "ldmtool create all >&2; dmsetup mknodes; ls -d /dev/mapper/ldm_vol_*")
	for volume := range strings.Lines(listed) {
		volume = strings.TrimSpace(volume)
		s.examine(device{path: volume, name: "mapper-" + unsafeInName.ReplaceAllString(path.Base(volume), "_"), depth: 1})
	}
}
