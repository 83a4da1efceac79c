package protect

import (
	"crypto/rand"
	"fmt"
	"net"
	"slices"
	"strings"
)

// This file gives the copy of a guest its own values for all that the host registers while a guest
// runs. Sockets, interfaces, cgroups and mediated devices are named after the guest's number already.
// The host's devices and scripts need the admin's confirmation (guestformat.HostAccess).

// copiedValue returns a copy's value for a key that is no disk, or "" to remove it.
func copiedValue(key, value string) (copied, note string) {
	switch {
	case key == "onboot" || key == "protection":
		return "", ""
	case networkKey.MatchString(key):
		// The bridge and SDN's address management register a MAC address even if the link is down.
		options := strings.Split(withoutOption(value, "link_down"), ",")
		for i, option := range options {
			if macOption.MatchString(option) {
				name, _, _ := strings.Cut(option, "=")
				options[i] = name + "=" + newMAC()
			}
		}
		return strings.Join(append(options, "link_down=1"), ","), ""
	case key == "name": // as for Proxmox's clones; a container's hostname stays, because the guest depends on it
		return "copy-of-" + value, ""
	case key == "smbios1": // NVIDIA's vGPUs and trinas itself tell guests apart by the UUID
		return uuidOption.ReplaceAllString(value, "uuid="+newUUID()), ""
	case key == "ivshmem": // the name is a file of the host, which Proxmox deletes when the guest stops
		return withoutOption(value, "name"), ""
	case strings.HasPrefix(key, "lxc.net.") || strings.HasPrefix(key, "lxc.network."), // an interface that is up
		key == "lxc.log.file" || key == "lxc.console.logfile" || key == "lxc.console.path":
		return "", fmt.Sprintf("The copy lacks %s, which it would share with its original.", key)
	}
	return value, ""
}

func withoutOption(value, name string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(value, ","), func(o string) bool { return strings.HasPrefix(o, name+"=") }), ",")
}

// newMAC returns a random, locally administered unicast address. Proxmox's own prefix has only 24 free
// bits, so an address from there could be that of another guest.
func newMAC() string {
	mac := net.HardwareAddr{0x02, 0, 0, 0, 0, 0}
	rand.Read(mac[1:]) // it cannot fail
	return strings.ToUpper(mac.String())
}
