package guestformat

import (
	"strings"

	"trinas/agent/pve"
)

// The copies that trinas points test starts have the highest numbers that Proxmox allows, and
// TestDescription as their first line.
const (
	FirstTestVMID, LastTestVMID = 999_990_000, 999_999_999
	TestDescription             = "#A temporary copy for trinas points test. It is removed automatically.\n"
)

// IsTestCopy reports whether a guest is such a copy, or what is left while one is created or destroyed.
func IsTestCopy(c pve.GuestConfig) bool {
	text := string(c.Text)
	return c.VMID >= FirstTestVMID && (strings.HasPrefix(text, TestDescription) || text == "lock: create\n" || text == "lock: destroyed\n")
}
