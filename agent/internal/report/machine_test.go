package report

import (
	"context"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
)

// Goal: the files describe the machine, without the guests' devices and without the credentials that
// mounts and command lines have.
func TestMachine(t *testing.T) {
	root := fstest.MapFS{"sys/class/net/eth0/master": {Mode: fs.ModeSymlink, Data: []byte("../bond0")}}
	for name, content := range map[string]string{
		"proc/1/mounts": `/dev/sdb /srv/my\040disk ext4 rw,noatime 0 0
127.0.0.1:/vms /mnt/pve/vms nfs rw,vers=3,hard 0 0
//nas/share /mnt/pve/nas cifs rw,username=5ec2e7,password=a,5ec2e7 0 0
me:5ec2e7@host:/ /mnt/ftp fuse.curlftpfs ro,user_id=0 0 0
`,
		"proc/7/task/7/stat":           "7 (trinas) T 1 7",
		"proc/7/task/7/status":         "Name:\ttrinas\nState:\tT (stopped)\nVmRSS:\t9 kB\n",
		"proc/7/task/7/cmdline":        "trinas\x00join\x005ec2e7",
		"proc/8/task/9/stat":           "9 (a) S (b) D 1 8",
		"proc/8/task/9/stack":          "[<0>] rpc_wait_bit_killable\n",
		"proc/8/task/8/stat":           "8 (kvm) S 1 8",
		"sys/block/sdb/inflight":       "   0   12\n",
		"sys/block/sdb/device/serial":  "5ec2e7",
		"sys/block/zd16/inflight":      "0 0",
		"sys/class/net/eth0/mtu":       "9000\n",
		"sys/class/net/tap100i0/speed": "10",
	} {
		root[name] = &fstest.MapFile{Data: []byte(content)}
	}
	m := machine{root}
	for _, c := range []struct {
		read func(context.Context) (string, error)
		want string
	}{
		{m.mounts, "/dev/sdb /srv/my\\040disk ext4 rw,noatime\n127.0.0.1:/vms /mnt/pve/vms nfs rw,vers=3,hard\n" +
			"- /mnt/pve/nas cifs rw\n- /mnt/ftp fuse.curlftpfs ro\n"},
		{m.threads, "process 7 \"trinas\"\nState:\tT (stopped)\nVmRSS:\t9 kB\n\n" +
			"thread 9 of process 8 \"a) S (b\" waits uninterruptibly\n[<0>] rpc_wait_bit_killable\n\n"},
		{m.disks, "sdb inflight=\"0 12\"\n"},
		{m.links, "eth0 mtu=\"9000\" master=\"bond0\"\n"},
	} {
		got, err := c.read(t.Context())
		if got, _, _ = strings.Cut(got, "\n# addresses\n"); err != nil || got != c.want {
			t.Errorf("got %q, %v\nwant %q", got, err, c.want)
		}
	}
}
