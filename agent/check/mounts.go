package check

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/mounts"
)

const (
	uncached    = "lookupcache=none,actimeo=0"
	mountRemedy = "unmount it and mount it with -o vers=3,proto=tcp,hard,nolock," + uncached
)

// checkMounts reads how this node's volumes are mounted. It never looks below a mount.
func checkMounts(_ context.Context, s Subject, h Host) []Finding {
	all, err := mounts.Read(h.Root)
	if err != nil {
		return []Finding{mountsCheck.error("cannot be read: "+err.Error(), "mount /proc")}
	}
	var out []Finding
	for _, m := range all {
		if m.Own(s.Config.NFS.Listen) {
			out = append(out, judgeMount(m))
		}
	}
	if out == nil {
		out = []Finding{mountsCheck.ok("no volume is mounted on this node")}
	}
	return out
}

// remembers tells whether the kernel takes names and attributes to hold for some time without asking the
// agent (nfs(5), data and metadata coherence).
func remembers(m mounts.Mount) bool {
	return m.Option("lookupcache") != "none" || slices.ContainsFunc([]string{"acregmin", "acregmax", "acdirmin", "acdirmax"},
		func(name string) bool { return m.Option(name) != "0" })
}

func isSoft(m mounts.Mount) bool {
	return slices.Contains(m.Options, "soft") || slices.Contains(m.Options, "softerr")
}

func judgeMount(m mounts.Mount) Finding {
	has := func(o string) bool { return slices.Contains(m.Options, o) }
	bad := func(level Level, why string) Finding {
		return mountsCheck.finding(level, m.Dir+" ("+m.Source+") "+why, mountRemedy)
	}
	switch {
	case isSoft(m):
		return bad(Error, "is mounted soft: during a failover, guests' writes fail and data is lost")
	case m.Option("vers") != "3" && !has("vers=3.0"):
		return bad(Error, fmt.Sprintf("is mounted with NFS version %q; trinas speaks 3", m.Option("vers")))
	case m.Option("proto") != "" && !strings.HasPrefix(m.Option("proto"), "tcp"):
		return bad(Error, fmt.Sprintf("is mounted over %s; trinas speaks tcp", m.Option("proto")))
	case !has("nolock") && m.Option("local_lock") != "all":
		return bad(Warning, "is mounted without nolock: programs that lock files get errors")
	case remembers(m):
		// Linux changes none of these options with -o remount (fs/nfs/super.c, nfs_compare_remount_data).
		return mountsCheck.warning(
			fmt.Sprintf("%s (%s) is mounted without %s: for up to a minute this node keeps reading and writing a file that "+
				"another node has renamed or replaced", m.Dir, m.Source, uncached),
			fmt.Sprintf("move this node's guests away or stop them, then: umount %s; Proxmox mounts it again automatically, "+
				"elsewhere add %s in /etc/fstab, then: mount %[1]s", m.Dir, uncached))
	}
	text := m.Dir + " (" + m.Source + ") is mounted with vers=3, proto=tcp, hard, nolock, " +
		strings.ReplaceAll(uncached, ",", ", ")
	if n := m.Option("nconnect"); n != "" {
		text += ", nconnect=" + n
	}
	return mountsCheck.ok("%s", text)
}
