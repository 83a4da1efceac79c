package guestformat

import (
	"strings"

	"trinas/agent/pve"
)

// TestDescription is the first line of the copies that trinas points test starts.
const TestDescription = "#A temporary copy for trinas points test. It is removed automatically.\n"

// IsTestCopy reports whether a guest is such a copy, or what is left while one is created or destroyed.
func IsTestCopy(c pve.GuestConfig) bool {
	text := string(c.Text)
	return c.VMID >= pve.FirstTestVMID && (strings.HasPrefix(text, TestDescription) || text == "lock: create\n" || text == "lock: destroyed\n")
}
