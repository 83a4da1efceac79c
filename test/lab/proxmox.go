package lab

import (
	"os"
	"path/filepath"
	"strings"
)

// ProxmoxStorage is the storage of Options.Proxmox, and the name of its volume.
const ProxmoxStorage = "vms"

func (n *Node) layOutProxmox() error {
	for _, dir := range []string{"priv", "firewall", "nodes/" + n.Name + "/qemu-server", "nodes/" + n.Name + "/lxc"} {
		if err := os.MkdirAll(filepath.Join(n.proxmox, dir), 0o700); err != nil {
			return err
		}
	}
	return n.SetStorages(ProxmoxStorage)
}

// SetStorages makes these volumes the node's storages, with Options.Proxmox.
func (n *Node) SetStorages(volumes ...string) error {
	var sections []string
	for _, volume := range volumes {
		sections = append(sections, "trinas: "+volume+"\n\tcontent images,rootdir\n")
	}
	return os.WriteFile(filepath.Join(n.proxmox, "storage.cfg"), []byte(strings.Join(sections, "\n")), 0o600)
}

// ProxmoxDir returns what stands for /etc/pve on this node, with Options.Proxmox.
func (n *Node) ProxmoxDir() string { return n.proxmox }

// GuestFile returns the path of a VM's configuration on this node, with Options.Proxmox.
func (n *Node) GuestFile(vmid string) string {
	return filepath.Join(n.proxmox, "nodes", n.Name, "qemu-server", vmid+".conf")
}

// ConfigFlag makes a command read this node's configuration.
func (n *Node) ConfigFlag() string { return "--config=" + n.configFile() }
