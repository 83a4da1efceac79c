package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// A guest's configuration can make Proxmox run commands as root (args, hookscript, lxc.*), and give
// the guest the host's devices and directories. So a copy's configuration is rebuilt from the
// entries that are known to affect only the guest. Proxmox then checks their values (qm.conf(5),
// pct.conf(5)).
var (
	commonKeys = `arch|cores|cpulimit|cpuunits|memory|nameserver|net[0-9]+|onboot|ostype|protection|searchdomain|startup|tags|template`
	vmKeys     = regexp.MustCompile(`^(` + commonKeys + `|acpi|agent|allow-ksm|audio0|autostart|balloon|bios|boot|bootdisk|cipassword|citype|ciupgrade|ciuser|cpu|` +
		`freeze|hotplug|ipconfig[0-9]+|keyboard|kvm|localtime|machine|meta|migrate_downtime|migrate_speed|name|numa[0-9]*|reboot|scsihw|shares|smbios1|` +
		`sockets|spice_enhancements|sshkeys|startdate|tablet|tdf|vcpus|vga|vmgenid|watchdog)$`)
	ctKeys = regexp.MustCompile(`^(` + commonKeys + `|cmode|console|hostname|swap|timezone|tty|unprivileged)$`)
	// harmlessEntry matches the forms of other keys that name nothing of the host.
	harmlessEntry = regexp.MustCompile(`^(serial[0-9]+: socket|usb[0-9]+: (host=)?spice(,usb3=[01])?|rng0: (source=)?/dev/urandom(,(max_bytes|period)=[0-9]+)*)$`)

	diskOption = regexp.MustCompile(`^(acl|aio|backup|cache|detect_zeroes|discard|efitype|(bps|iops|mbps)[a-z_]*|iothread|media|model|mountoptions|mp|ms-cert|` +
		`pre-enrolled-keys|product|queues|quota|replicate|rerror|ro|serial|size|ssd|vendor|version|werror|wwn)=[\w./;%+-]+$`)
	ctFeature = regexp.MustCompile(`^(keyctl|nesting)=[01]$`)

	printable  = regexp.MustCompile(`^[ -~]+$`)
	networkKey = regexp.MustCompile(`^net[0-9]+$`)
	bridgeName = regexp.MustCompile(`^[\w.-]{1,32}$`)
)

func checkBridges(bridges map[string]string) error {
	for from, to := range bridges {
		if !bridgeName.MatchString(from) || !bridgeName.MatchString(to) {
			return fmt.Errorf("cannot read --bridge %.40q: give the source's bridge and this site's, as in vmbr0=vmbr1", from+"="+to)
		}
	}
	return nil
}

// configFilter turns the configuration of a copy into that of a guest here.
type configFilter struct {
	volumes    map[string]string // from the volume IDs of the copy's disks to those here
	bridges    map[string]string
	privileged bool            // a privileged container is allowed
	own        pve.GuestConfig // that a returning guest has here; it keeps what could not be mirrored
}

func (f configFilter) apply(theirs pve.GuestConfig) (out pve.GuestConfig, notes []string, err error) {
	var lines, left []string
	for line := range strings.Lines(string(theirs.Edited(func(string, string) string { return "" }).Text)) {
		if line = strings.TrimSuffix(line, "\n"); strings.HasPrefix(line, "#") && printable.MatchString(line) {
			lines = append(lines, line) // the description
		}
	}
	seen, accepted := map[string]bool{}, map[string]bool{}
	for key, value := range theirs.Entries() {
		if seen[key] {
			continue // Proxmox would take the last one
		}
		kept, whole := f.filter(theirs.Kind, key, value)
		if seen[key], accepted[key] = true, kept != ""; kept != "" {
			lines = append(lines, key+": "+kept)
		}
		if !whole {
			left = append(left, key)
		}
	}
	for key, value := range f.own.Entries() {
		if !accepted[key] && f.own.Kind == theirs.Kind && isLocal(f.own.Kind, key, value) {
			lines, left = append(lines, key+": "+value), slices.DeleteFunc(left, func(k string) bool { return k == key })
		}
	}
	out = pve.GuestConfig{Kind: theirs.Kind, Text: []byte(strings.Join(lines, "\n") + "\n")}
	if len(theirs.Firewall) > 0 {
		out.Firewall = theirs.Firewall
	}
	if out.Kind == "ct" && out.Value("unprivileged") != "1" && !f.privileged {
		return out, nil, errors.New("it is a privileged container, whose root is root on this host: if you trust it, add --privileged")
	}
	if len(left) > 0 {
		notes = append(notes, "These entries refer to the source's host or storage, and are left out or reduced: "+clip(strings.Join(left, ", "))+".")
	}
	return out, notes, nil
}

// asDisk returns the disk of an entry, or nil.
func asDisk(key, value string) *pve.ConfigDisk {
	if disks := (pve.GuestConfig{Text: []byte(key + ": " + value)}).Disks(); len(disks) > 0 {
		return &disks[0]
	}
	return nil
}

// filter returns the value that an entry gets here, or "". whole is false if something is lost.
func (f configFilter) filter(kind, key, value string) (kept string, whole bool) {
	d := asDisk(key, value)
	switch known := kind == "vm" && vmKeys.MatchString(key) || kind == "ct" && ctKeys.MatchString(key); {
	case !printable.MatchString(value):
		return "", false
	case d != nil && d.Unused():
		return "", true
	case d != nil && f.volumes[d.Source] != "":
		options, _ := keepOptions(value, diskOption)
		return strings.TrimSuffix(f.volumes[d.Source]+","+options, ","), true
	case d != nil && d.CDROM && kind == "vm":
		return "none,media=cdrom", d.Source == "none"
	case kind == "ct" && key == "features":
		return keepOptions(value, ctFeature)
	case networkKey.MatchString(key):
		options := strings.Split(value, ",")
		for i, option := range options {
			if bridge, found := strings.CutPrefix(option, "bridge="); found {
				options[i] = "bridge=" + cmp.Or(f.bridges[bridge], bridge)
			}
		}
		return strings.Join(options, ","), true
	case known, kind == "vm" && harmlessEntry.MatchString(key+": "+value):
		return value, true
	}
	return "", false
}

func keepOptions(value string, allowed *regexp.Regexp) (kept string, all bool) {
	options := strings.Split(value, ",")
	count := len(options)
	options = slices.DeleteFunc(options, func(option string) bool { return !allowed.MatchString(option) })
	return strings.Join(options, ","), len(options) == count
}

// isLocal reports whether an entry of this site's own configuration is one that no copy has.
func isLocal(kind, key, value string) bool {
	if d := asDisk(key, value); d != nil {
		return !d.Unused() && !d.CDROM && (d.NoBackup || d.Storage == "")
	}
	kept, _ := configFilter{}.filter(kind, key, value)
	return kept == "" && key != "lock" && key != "parent" && key != "vmstate" && !strings.HasPrefix(key, "running")
}
