package monitorcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/chromium"
	"trinas/agent/internal/cli/clitest"
	"trinas/test/need"
)

// guestPage is a browser that shows a site's page.
type guestPage struct {
	*chromium.Tab
	site *clitest.Site
}

func openPage(s *clitest.Site, tab *chromium.Tab) guestPage {
	login, err := s.Web(s.T.Context())
	if err != nil {
		s.T.Fatal(err)
	}
	tab.Open(login.Link)
	return guestPage{tab, s}
}

func (p guestPage) expectValue(expression, want string) {
	p.site.T.Helper()
	if got := p.Eval(expression); got != want {
		p.site.T.Errorf("%s is %s, want %s", expression, got, want)
	}
}

func (p guestPage) expectRows(section string, want int) {
	p.site.T.Helper()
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
	tab, home, far := chromium.Start(t), clitest.NewGuestSite(t), clitest.NewGuestSite(t)
	home.AddGuest(100, "shop", "vm", "bulk")
	home.Says("points create 100", "point=")
	home.Says("image import bulk:100/vm-100-disk-7.raw "+home.Proxmox+"/disk.raw", "")
	home.Says("image rm bulk:100/vm-100-disk-7.raw --yes", "")
	home.AddGuest(101, "mail", "vm", "bulk")
	home.DestroyGuest(101, "vm", "bulk")
	for range 2 {
		home.AddGuest(102, "<i>old</i>", "vm")
		home.Says("points create 102", "point=")
		home.DestroyGuest(102, "vm")
	}
	home.AddGuest(102, "new", "vm")
	home.Says("protect 102 --keep daily=3", "daily=3")
	home.ComesToSay("points 102", "scheduled")
	home.MirrorTo(far)
	home.Says("mirror offer bulk", "at the other site") // stays unpaired
	far.AddGuest(100, "local", "vm")

	page := openPage(home, tab)
	page.checkOverview()
	page.checkGuest()
	page.checkRemovedGuests()
	openPage(far, tab).checkFarSite()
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
	p.site.Says(p.command("#guest-points")+" --as 9100", "9100")
	p.site.Says(p.command("#guest-trash"), "vm-100-disk-7.raw is restored")
}

func (p guestPage) checkRemovedGuests() {
	p.Click("#trash a[href='#guest=101']")
	p.Expect("#guest", "Guest 101 mail", "No disks were found", "No restore points were found", "only this disk")
	p.expectRows("#guest-trash", 1)
	p.site.Says(p.command("#guest-trash"), "Guest 101 is restored")
	p.site.Says("image list vm", "vm-101-disk-0.raw")
	p.site.Says("image list bulk", "vm-101-disk-1.raw")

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
	p.site.Says(strings.Replace(p.command("#guest-points"), "NUMBER", "9100", 1), "9100")
	p.Eval(`location.hash = "guest=100&mirror=nowhere"`)
	p.Expect("#guest-points", "No data: ", "nowhere")
	p.Eval(`location.hash = "guest=100"`)
	p.Expect("#guest", "Guest 100 local", "vm-100-disk-0.raw", "No restore points were found", "No copies were found")
}
