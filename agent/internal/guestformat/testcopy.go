package guestformat

import (
	"bytes"

	"trinas/agent/pve"
)

// The copies that trinas points test starts have the highest numbers that Proxmox allows, and
// TestDescription as their first line.
const (
	FirstTestVMID, LastTestVMID = 999_990_000, 999_999_999
	TestDescription             = "#A temporary copy for trinas points test. It is removed automatically.\n"
)

// IsTestCopy reports whether a guest is such a copy, or the reservation of a number for one.
func IsTestCopy(c pve.GuestConfig) bool {
	return c.VMID >= FirstTestVMID && (bytes.HasPrefix(c.Text, []byte(TestDescription)) || string(c.Text) == "lock: create\n")
}
