package chromium

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// Device is a screen, in CSS pixels.
type Device struct {
	Width, Height int
	Dark          bool
}

// Typical devices.
var (
	Desktop = Device{Width: 1280, Height: 900}
	Dark    = Device{Width: 1280, Height: 900, Dark: true}
	Phone   = Device{Width: 375, Height: 800}
)

// Emulate shows the page as on a device.
func (tab *Tab) Emulate(d Device) {
	tab.t.Helper()
	scheme := "light"
	if d.Dark {
		scheme = "dark"
	}
	tab.call("Emulation.setDeviceMetricsOverride", object{"width": d.Width, "height": d.Height, "deviceScaleFactor": 1, "mobile": false}, nil)
	tab.call("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// Expect waits until the visible text of the element that selector matches contains all of wants.
// Each run of white space in the text counts as one space.
func (tab *Tab) Expect(selector string, wants ...string) {
	tab.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		text, err := tab.eval(fmt.Sprintf("document.querySelector(%q).innerText", selector)) // fails while the page loads
		text = strings.Join(strings.Fields(text), " ")
		var missing []string
		for _, want := range wants {
			if !strings.Contains(text, want) {
				missing = append(missing, want)
			}
		}
		if err == nil && len(missing) == 0 {
			return
		}
		if time.Now().After(end) || tab.t.Failed() {
			tab.t.Fatalf("%s does not show %q, but %q (error: %v)", selector, missing, text, err)
		}
	}
}

// Click clicks the element that selector matches.
func (tab *Tab) Click(selector string) {
	tab.t.Helper()
	tab.Eval(fmt.Sprintf("document.querySelector(%q).click()", selector))
}

// Type replaces the text of the input that selector matches.
func (tab *Tab) Type(selector, text string) {
	tab.t.Helper()
	tab.Eval(fmt.Sprintf("(e => { e.focus(); e.select(); })(document.querySelector(%q))", selector))
	tab.call("Input.insertText", object{"text": text}, nil)
}

// Screenshot saves the page as a PNG file, from its top to the end of the element that selector
// matches.
func (tab *Tab) Screenshot(path, selector string) {
	tab.t.Helper()
	var width, height float64
	size := tab.Eval(fmt.Sprintf("innerWidth + ' ' + (scrollY + document.querySelector(%q).getBoundingClientRect().bottom)", selector))
	if _, err := fmt.Sscan(size, &width, &height); err != nil {
		tab.t.Fatal(err)
	}
	const margin = 12
	var picture struct{ Data []byte }
	tab.call("Page.captureScreenshot", object{"captureBeyondViewport": true,
		"clip": object{"x": 0, "y": 0, "width": width, "height": height + margin, "scale": 1}}, &picture)
	if err := os.WriteFile(path, picture.Data, 0o644); err != nil {
		tab.t.Fatal(err)
	}
}
