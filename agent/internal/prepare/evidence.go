package prepare

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// This file decides whether space is local, this host's alone, and unused.

// survey is what the host says about its storage at one time.
type survey struct {
	Host
	devices []*device
	use     pve.StorageUse
	guests  map[string]int    // by the real path of a device
	writers map[string]string // likewise: a process that has it open for writing

	shared         []candidate // the volume groups, thin pools and ZFS pools
	volumes        []logicalVolume
	lvmErr, zfsErr error // why those are incomplete
}

func (h Host) survey(ctx context.Context) (s *survey, err error) {
	s = &survey{Host: h, guests: map[string]int{}, writers: h.findWriters()}
	if s.devices, err = h.devices(ctx); err != nil {
		return nil, err
	}
	if s.use, err = h.Proxmox.StorageUse(h.Name); err != nil {
		return nil, fmt.Errorf("the storages and guests of Proxmox cannot be read: %w; see pvecm status", err)
	}
	for path, guest := range s.use.Devices {
		s.guests[realDevice(path)] = guest
	}
	s.lvmErr = s.readLVM(ctx)
	s.zfsErr = s.readZFS(ctx)
	return s, nil
}

// findWriters finds programs such as QEMU, which open a device without O_EXCL. Readers such as udev do not count.
func (h Host) findWriters() map[string]string {
	writers := map[string]string{}
	links, _ := filepath.Glob(filepath.Join(h.Machine.Root, "proc/[0-9]*/fd/*")) // the pattern is valid
	for _, link := range links {
		target, _ := os.Readlink(link)
		if !strings.HasPrefix(target, "/dev/") {
			continue
		}
		if info, err := os.Lstat(link); err == nil && info.Mode()&0o200 != 0 { // proc_pid_fd(5)
			writers[target] = filepath.Base(filepath.Dir(filepath.Dir(link)))
		}
	}
	return writers
}

// candidate is a Source with the evidence about it.
type candidate struct {
	Source
	members     []*device // those that store it
	isShared    bool      // other hosts use it too
	isOwn       bool      // this host has mounted a part of it, or has it as a storage
	isBlank     bool      // a device without data
	lacksMember bool
}

// judge is the one rule for all kinds of sources. One that belongs to a guest or to several hosts is unusable. One
// that is not shown to be local, and this host's or blank, is doubtful.
func (s *survey) judge(c candidate) Source {
	var refusal, doubt string
	switch {
	case c.isShared:
		refusal = "other hosts share it"
	case c.lacksMember || len(c.members) == 0:
		doubt = "not all of its disks are found"
	case c.Kind == kindDevice && !c.isBlank:
		doubt = "it has data of an unknown kind, which may be encrypted"
	case c.Kind != kindDevice && !c.isOwn:
		doubt = "it is neither mounted nor a storage of this host, so it may belong to a guest or to an earlier installation"
	}
	for _, member := range c.members {
		for _, d := range member.stack() {
			c.identities = append(c.identities, s.identify(d))
			c.Rotational, c.Removable = c.Rotational || d.Rotational, c.Removable || d.Removable || d.Transport == "usb"
			switch place := s.attachment(d); {
			case place == remote || d != member && d.Type == "lvm":
				refusal = cmp.Or(refusal, "it is not on a local disk, so a guest or another host may use it")
			case place == unknown:
				doubt = cmp.Or(doubt, "nothing shows that "+d.Path+" is a local disk")
			}
			if !c.hasRoot { // a container may have the system disk, to read its SMART data
				refusal = cmp.Or(refusal, s.otherUser(d))
			}
		}
	}
	if c.Unusable = cmp.Or(refusal, c.Unusable); c.Unusable == "" {
		c.Doubt = doubt
	}
	return c.Source
}

// otherUser names a guest or a program that has a device, or returns "".
func (s *survey) otherUser(d *device) string {
	path := realDevice(d.Path)
	if guest := s.guests[path]; guest != 0 {
		return fmt.Sprintf("guest %d has %s in its configuration", guest, d.Path)
	}
	for address, guest := range s.use.Controllers {
		if slices.ContainsFunc(s.hardwareDirs(d), func(dir string) bool { return strings.Contains(dir, "/"+address) }) {
			return fmt.Sprintf("guest %d has the controller of %s", guest, d.Path)
		}
	}
	if pid := s.writers[path]; pid != "" {
		return fmt.Sprintf("process %s has %s open for writing", pid, d.Path)
	}
	return ""
}

// hardwareDirs returns the real directories in sysfs of a disk's hardware. With NVMe's native multipath, there is one
// for each controller.
func (h Host) hardwareDirs(d *device) (dirs []string) {
	links := []string{h.sysDir(d) + "/device"}
	if transports, _ := filepath.Glob(links[0] + "/nvme*/transport"); len(transports) > 0 {
		links = nil
		for _, file := range transports {
			links = append(links, filepath.Dir(file))
		}
	}
	for _, link := range links {
		if dir, err := filepath.EvalSymlinks(link); err == nil {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// attachment is how a device is connected to the host.
type attachment int

const (
	unknown attachment = iota
	local
	remote // on a SAN, or a guest's virtual disk
)

var (
	// diskName excludes the devices of guests' disks, such as zvols, NBD, RBD and DRBD.
	diskName    = regexp.MustCompile(`^/dev/((s|h|x?v)d[a-z]|(nvme|mmcblk|pmem|loop)\d|cciss)`)
	guestVolume = regexp.MustCompile(`^/dev/mapper/.*-(vm|base)--\d+--`)
	scsiHost    = regexp.MustCompile(`/host\d+\b`)
	// localDrivers are those of RAID controllers and hypervisors, for whose disks lsblk names no transport.
	localDrivers = []string{"aacraid", "arcmsr", "hpsa", "megaraid_sas", "mpi3mr", "mpt2sas", "mpt3sas", "smartpqi", "storvsc_host", "virtio_scsi", "vmw_pvscsi"}
)

// attachment judges one layer of a stack.
func (h Host) attachment(d *device) attachment {
	switch {
	case len(d.parents) > 0 && d.Type != "mpath" && !guestVolume.MatchString(d.Path):
		return local
	case !diskName.MatchString(d.Path) || slices.Contains([]string{"iscsi", "fc", "fcoe"}, d.Transport):
		return remote
	}
	dirs := h.hardwareDirs(d)
	switch {
	case len(dirs) == 0:
		return unknown
	case strings.HasPrefix(d.Path, "/dev/nvme"): // lsblk names the same transport for a fabric
		if slices.ContainsFunc(dirs, func(dir string) bool { return attribute(dir, "transport") != "pcie" }) {
			return remote
		}
		return local
	case !strings.HasPrefix(d.Path, "/dev/sd"):
		return local
	case cmp.Or(attribute(dirs[0], "dh_state"), "detached") != "detached": // the handler of a storage array, as on shared SAS
		return unknown
	}
	driver := attribute(filepath.Join(h.Machine.Root, "sys/class/scsi_host", scsiHost.FindString(dirs[0])), "proc_name")
	if slices.Contains([]string{"ata", "sata", "sas", "spi", "usb"}, d.Transport) || slices.Contains(localDrivers, driver) {
		return local
	}
	return unknown
}
