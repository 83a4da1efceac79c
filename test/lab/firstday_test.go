package lab

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Goal: the commands of the first-day checklist succeed in their order, and a pulled cable has the
// effects that the page describes.
func TestManual_FirstDay(t *testing.T) {
	t.Parallel()
	r := &manualReader{play: newPlay(t, 3*time.Minute, Options{Proxmox: true, Config: "[alert]\ncommand = 'cat'\n"})}
	n1, n3 := r.lab.Nodes[0], r.lab.Nodes[2]
	r.must(r.lab.Form(r.ctx))
	r.must(r.lab.CreateVolume(r.ctx, "vms"))
	const disk = "images/100/vm-100-disk-0.raw"
	images, err := n1.OpenImages(r.ctx, "vms", disk)
	r.must(err)
	defer images.Close()
	r.must(images.Truncate(r.ctx, 1<<20))
	r.must(os.WriteFile(n1.GuestFile("100"), []byte("scsi0: vms:100/vm-100-disk-0.raw\n"), 0o600))
	guest, err := n1.OpenDisk(r.ctx, "vms", disk)
	r.must(err)
	defer guest.Close()

	page, err := os.ReadFile("../../docs/first-day.md")
	r.must(err)
	const healthy = "OK: no problems"
	checklist, cable, _ := strings.Cut(string(page), "## Pull a cable")
	command := regexp.MustCompile("`(trinas [^`]+)`")
	for _, m := range command.FindAllStringSubmatch(checklist, -1) {
		switch c := m[1]; {
		case strings.HasPrefix(c, "trinas check"), strings.HasPrefix(c, "trinas points test"), c == "trinas ha advise":
			// These judge the machine's units and speed, or need Proxmox's programs.
		case c == "trinas health":
			r.trinas(n1, c, healthy)
		case strings.HasPrefix(c, "trinas bench"):
			r.trinas(n1, c+" --size 16M --duration 3s", "IOPS")
		case strings.HasPrefix(c, "trinas drill"):
			r.trinas(n1, c+" --yes", "stale reads")
		default:
			r.trinas(n1, c, "")
		}
	}

	r.trinas(n1, command.FindStringSubmatch(cable)[1], "n3")
	r.must(r.lab.Cut(r.ctx, n3))
	r.must(guest.Write(r.content(0), 0))
	r.trinas(n1, "trinas health", "WARNING")
	r.must(r.lab.Heal(r.ctx, n3))
	r.trinas(n1, "trinas health", healthy)
}
