package check

import (
	"context"
	"strings"
	"testing"

	"trinas/replica"
)

// Goal: only a disk that nothing orders before the agent is reported.
func TestCheckOrder(t *testing.T) {
	h := fakeHost(t, map[string]string{"run/systemd/system/x": "", "proc/self/mounts": "/dev/sda1 / ext4 rw 0 0\n" +
		"/dev/sdb /srv/data ext4 rw 0 0\n/dev/sdc /srv/a-b ext4 rw 0 0\ntank /tank zfs rw 0 0\n"})
	before := map[string]string{"srv-data.mount": "trinas.service", `srv-a\x2db.mount`: "umount.target", "tank.mount": "umount.target local-fs.target"}
	h.Run = func(_ context.Context, _ string, args ...string) ([]byte, error) {
		return []byte("Before=" + before[args[len(args)-1]] + "\n"), nil
	}
	s := subject()
	s.Config.DataDir, s.Member = "/srv/data", &replica.Membership{Pools: []replica.PoolPlace{{Path: "/srv/a-b"}, {Path: "/tank/x"}, {Path: "/var/pool"}}}
	if found := checkOrder(t.Context(), s, h); len(found) != 1 || !strings.HasPrefix(found[0].Text, "/srv/a-b is not ordered") {
		t.Errorf("%+v", found)
	}
}
