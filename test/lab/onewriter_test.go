package lab

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: a VM's disk gets no second writer, also while the primary runs release 0.7.0. Method: real agents and QEMU.
func TestOneWriter(t *testing.T) {
	t.Parallel()
	u := newCachePlay(t, Options{Proxmox: true})
	n1, n2, n3 := u.lab.Nodes[0], u.lab.Nodes[1], u.lab.Nodes[2]
	u.restartAs(n1, programAt(t, release070))
	u.allUpToDate()
	u.must(u.lab.SetPrimary(u.ctx, "v", n1))
	for _, n := range u.lab.Nodes {
		u.must(n.SetStorages("v"))
	}
	const drive = "scsi0: v:100/vm-100-disk-0.raw,cache=writeback\n"
	start := func(n *Node) *cachedGuest {
		u.placeVM(100, n, drive)
		pidDir := filepath.Join(n.Dir, "qemu-server")
		u.must(os.MkdirAll(pidDir, 0o700))
		return u.startCachedGuest(n, firstImage, make([]byte, imageChunks), "-pidfile", pidDir+"/100.pid")
	}

	t.Log("the configuration leaves a running VM")
	old := start(n1)
	old.writeAndFlush(false)
	g := start(n3)
	old.writeAndFlush(true)
	g.writeAndFlush(false)

	t.Log("a second guest is refused beside the cache, and the first one's backup is not")
	for _, n := range []*Node{n2, n3} {
		for _, config := range []string{"[PENDING]\n" + drive, "scsi1: v:vm-100-disk-0\n"} {
			u.placeVM(101, n, config)
			u.says(n, 1, "VM 100 on node n3 has a write cache", "image", "activate", "v", firstImage)
			u.activateForBackup(n3)
		}
	}
	u.placeVM(101, n3, "[before]\n"+drive)
	u.says(n3, 0, "", "image", "activate", "v", firstImage)
	g.writeAndFlush(false)

	t.Log("a start elsewhere fails, and the fence stays")
	u.must(u.lab.Cut(u.ctx, n3))
	g.awaitFenceBy(n2)
	u.says(n2, 0, "", "image", "deactivate", "v", firstImage)
	u.must(u.lab.Heal(u.ctx, n3))
	u.allUpToDate()
	g.writeAndFlush(true)
	u.says(n3, 1, "guest 100 was fenced and still runs", "image", "activate", "v", firstImage)
	g.quit()
	start(n3).writeAndFlush(false)
}

func (g *cachedGuest) writeAndFlush(wantFailure bool) {
	g.t.Helper()
	g.write(0)
	g.beginFlush()
	g.awaitFlush(wantFailure)
}

// placeVM makes all nodes see a VM's configuration on one of them.
func (u *play) placeVM(vmid int, home *Node, config string) {
	for _, viewer := range u.lab.Nodes {
		for _, n := range u.lab.Nodes {
			file := fmt.Sprintf("%s/nodes/%s/qemu-server/%d.conf", viewer.proxmox, n.Name, vmid)
			if u.must(os.RemoveAll(file)); n == home {
				u.must(os.MkdirAll(filepath.Dir(file), 0o700))
				u.must(os.WriteFile(file, []byte(config), 0o600))
			}
		}
	}
}

// activateForBackup sends the plugin's request.
func (u *play) activateForBackup(n *Node) {
	u.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", n.Socket())
	}}}
	answer, err := client.Post("http://localhost/v1/volumes/v/activate?task=vzdump", "application/json", strings.NewReader(`{"path":"`+firstImage+`"}`))
	u.must(err)
	if u.must(answer.Body.Close()); answer.StatusCode != http.StatusOK {
		u.t.Errorf("the activation for a backup has the status %s", answer.Status)
	}
}
