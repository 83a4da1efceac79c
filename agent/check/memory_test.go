package check

import "testing"

// Goal: the multi-generational LRU is reported only where trinas-memory.service would turn it off.
func TestReclaim(t *testing.T) {
	const lru, proxmox, on = "sys/kernel/mm/lru_gen/enabled", "usr/bin/pvesh", "0x0007\n"
	expect(t, checkReclaim(t.Context(), subject(), fakeHost(t, map[string]string{lru: on, proxmox: ""})),
		"warning|multi-generational LRU|systemctl start trinas-memory")
	for name, files := range map[string]map[string]string{
		"off":             {lru: "0x0000\n", proxmox: ""},
		"main switch off": {lru: "0x0006\n", proxmox: ""},
		"old kernel":      {proxmox: ""},
		"no Proxmox":      {lru: on},
		"container":       {lru: on, proxmox: "", "run/systemd/container": "lxc\n"},
		"masked":          {lru: on, proxmox: "", "etc/systemd/system/trinas-memory.service": ""},
	} {
		t.Run(name, func(t *testing.T) { expect(t, checkReclaim(t.Context(), subject(), fakeHost(t, files))) })
	}
}
