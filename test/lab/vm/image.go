// Package vm runs small virtual machines by QEMU (in software: no KVM is needed), each on a host of the
// lab, with one disk: Debian's kernel for virtual machines and one static program, which is its first
// process. They can be frozen and moved live. It must never leave a machine behind that its context has
// outlived, and never write outside of the folder it is given.
package vm

import (
	"fmt"
	"os"
	"path/filepath"

	"trinas/test/lab/initramfs"
)

// Image is what machines boot: several may boot the same.
type Image struct {
	kernel, initrd string
}

// Make puts an initramfs into dir: init, a program built without cgo, and the named modules. kernel is the
// folder that test/kernel.sh makes.
func Make(kernel, init, dir string, modules ...string) (*Image, error) {
	program, err := os.ReadFile(init)
	if err != nil {
		return nil, fmt.Errorf("the machine's program: %w", err)
	}
	var a initramfs.Archive
	a.Dir("dev")
	a.Dir("proc")
	a.Device("dev/console", 5, 1)
	if err := a.NumberedModules(filepath.Join(kernel, "lib/modules"), modules); err != nil {
		return nil, fmt.Errorf("the machine's kernel: %w: run test/kernel.sh", err)
	}
	a.File("init", program)
	i := &Image{kernel: filepath.Join(kernel, "vmlinuz"), initrd: filepath.Join(dir, "initrd.img")}
	return i, os.WriteFile(i.initrd, a.Finish(), 0o644)
}
