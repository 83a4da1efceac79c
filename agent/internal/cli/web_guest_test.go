package cli

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/chromium"
	"trinas/agent/internal/daemon"
	"trinas/test/need"
)

// newGuestSite returns a site with a web page, and the volumes vm and bulk.
func newGuestSite(t *testing.T) *mirrorSite {
	s := newMirrorSite(t, "vm", func(d *daemon.Options) { d.Config.Web.Listen = agenttest.FreeAddress(t) })
	s.file("storage.cfg", "trinas: vm\n\ttrinas-volume vm\n\ntrinas: bulk\n\ttrinas-volume bulk\n")
	s.says("volume create vm", "is created")
	s.says("volume create bulk", "is created")
	return s
}

// addGuest creates a VM with a disk in each of the volumes, and waits until those have saved its configuration.
func (s *mirrorSite) addGuest(vmid int, name string, volumes ...string) {
	config := "name: " + name + "\n"
	s.file("disk.raw", strings.Repeat("x", 4096))
	for n, volume := range volumes {
		id := fmt.Sprintf("%s:%d/vm-%[2]d-disk-%d.raw", volume, vmid, n)
		s.says("image import "+id+" "+s.proxmox+"/disk.raw", "")
		config += fmt.Sprintf("scsi%d: %s\n", n, id)
	}
	records := func() (n int) {
		for _, volume := range volumes {
			n += strings.Count(s.run("ls --all "+volume+" .trinas-guests"), fmt.Sprintf("config-%d-", vmid))
		}
		return n
	}
	want := records() + len(volumes)
	s.file(guestFile(vmid), config)
	agenttest.WaitFor(s.t, s.Client, "the saved configuration", func(control.Status) bool {
		s.announceRemoval(volumes[0], agenttest.ImagePath(vmid, 0))
		return records() >= want
	})
}

// announceRemoval sends the plugin's request before it removes a disk. The agent then saves the guest's
// configuration at once, instead of in its next round.
func (s *mirrorSite) announceRemoval(volume, path string) {
	plugin := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", s.Config.Control.Socket)
	}}
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodDelete, "http://agent/v1/volumes/"+volume+"/snapshots?path="+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	resp, err := plugin.RoundTrip(req)
	if err != nil {
		s.t.Fatal(err)
	}
	resp.Body.Close()
}

// destroyGuest removes a VM of addGuest.
func (s *mirrorSite) destroyGuest(vmid int, volumes ...string) {
	if err := os.Remove(filepath.Join(s.proxmox, guestFile(vmid))); err != nil {
		s.t.Fatal(err)
	}
	for n, volume := range volumes {
		s.says("image rm --yes "+volume+" "+agenttest.ImagePath(vmid, n), "")
	}
}

// mirrorTo returns once both sites know of a copy of guest 100.
func (s *mirrorSite) mirrorTo(far *mirrorSite) {
	_, add, _ := strings.Cut(s.says("mirror offer vm --guest 100", "at the other site"), "  trinas ")
	far.says(add+" --name office --every 5s", "Mirror office")
	far.comesToSay("points office/100", "copy=")
	s.comesToSay("mirror status", "current")
}

// guestPage is a browser that shows a site's page.
type guestPage struct {
	*chromium.Tab
	site *mirrorSite
}

func (s *mirrorSite) openPage(tab *chromium.Tab) guestPage {
	login, err := s.Web(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	tab.Open(login.Link)
	return guestPage{tab, s}
}

func (p guestPage) expectValue(expression, want string) {
	p.site.t.Helper()
	if got := p.Eval(expression); got != want {
		p.site.t.Errorf("%s is %s, want %s", expression, got, want)
	}
}

func (p guestPage) expectRows(section string, want int) {
	p.site.t.Helper()
	p.expectValue(fmt.Sprintf(`document.querySelectorAll("%s tbody tr").length`, section), fmt.Sprint(want))
}

// command returns the arguments of the first command in a section's last column.
func (p guestPage) command(section string) string {
	return strings.TrimPrefix(p.Eval(fmt.Sprintf(`document.querySelector("%s td:last-child .command").textContent`, section)), "trinas ")
}

// Goal: every view shows what real agents answer, without a script error, and its commands work.
// Method: two sites and headless Chromium. All guests are in their final state before the page opens.
func TestWeb_BrowserGuests(t *testing.T) {
	need.LongRun(t) // two agents and a browser
	tab, home, far := chromium.Start(t), newGuestSite(t), newGuestSite(t)
	home.addGuest(100, "shop", "vm", "bulk")
	home.says("points create 100", "point=")
	home.says("image import bulk:100/vm-100-disk-7.raw "+home.proxmox+"/disk.raw", "")
	home.says("image rm bulk:100/vm-100-disk-7.raw --yes", "")
	home.addGuest(101, "mail", "vm", "bulk")
	home.destroyGuest(101, "vm", "bulk")
	for range 2 {
		home.addGuest(102, "<i>old</i>", "vm")
		home.says("points create 102", "point=")
		home.destroyGuest(102, "vm")
	}
	home.addGuest(102, "new", "vm")
	home.says("protect 102 --keep daily=3", "daily=3")
	home.comesToSay("points 102", "scheduled")
	home.mirrorTo(far)
	home.says("mirror offer bulk", "at the other site") // stays unpaired
	far.addGuest(100, "local", "vm")

	page := home.openPage(tab)
	page.checkOverview()
	page.checkGuest()
	page.checkRemovedGuests()
	far.openPage(tab).checkFarSite()
}

func (p guestPage) checkOverview() {
	p.Expect("#points", "100 shop vm, bulk – 1 ", "ago – No schedule", "102 new vm every", "Protected")
	p.expectRows("#points", 2)
	p.Expect("#trash", "101 mail", "vm-101-disk-0.raw", "vm-101-disk-1.raw")
	p.expectRows("#trash", 4) // 102 was destroyed twice
	p.Expect("#mirrors", "100 shop at home")
	p.Expect("#images", "vm-100-disk-1.raw")
	p.Expect("#events", "logged in to the web page")
	for id := range strings.SplitSeq(p.Eval(`[...document.querySelectorAll("#overview section:not(#health)")].map((e) => e.id)`), ",") {
		p.Click("nav a[href='#" + id + "']")
	}
}

func (p guestPage) checkGuest() {
	for _, section := range []string{"#images", "#points", "#trash", "#mirrors"} {
		p.Click("nav a[href='" + section + "']")
		p.Expect("main:not([hidden])", "Busiest guests")
		p.Click(section + " a[href='#guest=100']")
		p.Expect("main:not([hidden])", "Guest 100 shop", "No schedule")
	}
	p.Expect("#guest-disks", "vm-100-disk-0.raw vm 4.0 KiB", "vm-100-disk-1.raw bulk 4.0 KiB")
	p.Expect("#guest-points", "manual until", "2 disks in ", "trinas restore 100 --at point=100-")
	p.Expect("#guest-trash", "vm-100-disk-7.raw", "trinas trash restore bulk trash=")
	p.Expect("#guest-copies", "at home")
	p.expectRows("#guest", 5)
	p.Eval(`document.querySelectorAll("th button").forEach((e) => e.click())`)
	for name, device := range map[string]chromium.Device{"desktop": chromium.Desktop, "phone": chromium.Phone} {
		p.Emulate(device)
		p.expectValue(`[...document.querySelectorAll("html, .scroll")].some((e) => e.scrollWidth > e.clientWidth)`, "false")
		if dir := os.Getenv("TRINAS_PICTURES"); dir != "" {
			p.Screenshot(filepath.Join(dir, "guest-"+name+".png"), "#guest-copies")
		}
	}
	p.Emulate(chromium.Desktop)
	p.site.says(p.command("#guest-points")+" --as 9100", "9100")
	p.site.says(p.command("#guest-trash"), "vm-100-disk-7.raw is restored")
}

func (p guestPage) checkRemovedGuests() {
	p.Click("#trash a[href='#guest=101']")
	p.Expect("#guest", "Guest 101 mail", "No disks were found", "No restore points were found", "only this disk")
	p.expectRows("#guest-trash", 1)
	p.site.says(p.command("#guest-trash"), "Guest 101 is restored")
	p.site.says("image list vm", "vm-101-disk-0.raw")
	p.site.says("image list bulk", "vm-101-disk-1.raw")

	p.Click("#points a[href='#guest=102']")
	p.Expect("#guest", "Guest 102 new", "scheduled", "of the removed guest <i>old</i>", "It is not mirrored: ")

	p.Open(p.Eval("location.origin") + "/#guest=555")
	p.Expect("main:not([hidden])", "Guest 555", "No disks were found", "No restore points were found", "no disks in the trash", "No copies")
}

// checkFarSite tells the source's guest 100 from the site's own.
func (p guestPage) checkFarSite() {
	p.Expect("#mirrors", "100 shop from office")
	p.Click("#mirrors a")
	p.Expect("main:not([hidden])", "Guest office/100 shop", "from office", "trinas restore office/100 --at copy=")
	p.site.says(strings.Replace(p.command("#guest-points"), "NUMBER", "9100", 1), "9100")
	p.Eval(`location.hash = "guest=100&mirror=nowhere"`)
	p.Expect("#guest-points", "No data: ", "nowhere")
	p.Eval(`location.hash = "guest=100"`)
	p.Expect("#guest", "Guest 100 local", "vm-100-disk-0.raw", "No restore points were found", "No copies were found")
}
