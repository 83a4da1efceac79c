// Command emulate boots an emulated machine for the tests that are shell scripts. It becomes QEMU, and passes on the
// arguments after "--".
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"trinas/test/lab/initramfs"
	"trinas/test/lab/qemu"
)

// quickBoot leaves out what takes an emulated CPU long, or fails on a busy host.
const quickBoot = "init_on_alloc=0 cryptomgr.notests no_timer_check tsc=reliable "

func main() {
	var linux qemu.Linux
	kernel := flag.String("kernel", "", "a `directory` with vmlinuz, and with lib/modules if -modules is given")
	root := flag.String("root", "", "a `directory` that becomes the initramfs, which is written beside it")
	modules := flag.String("modules", "", "`names` of modules for the initramfs, with commas between them")
	words := flag.String("append", "", "`words` for the kernel's command line")
	flag.IntVar(&linux.Slowdown, "slowdown", 1, "how many times slower than the real one the clock runs")
	flag.StringVar(&linux.Icount, "icount", "", "QEMU's `options` for a clock that counts instructions")
	flag.Parse()
	linux.Kernel, linux.Words = filepath.Join(*kernel, "vmlinuz"), quickBoot+*words
	var err error
	if *root != "" {
		linux.Initrd = *root + ".cpio"
		err = pack(linux.Initrd, *root, *kernel, strings.FieldsFunc(*modules, func(r rune) bool { return r == ',' }))
	}
	if err == nil {
		err = become(linux, flag.Args())
	}
	fmt.Fprintln(os.Stderr, "emulate:", err)
	os.Exit(1)
}

func pack(file, root, kernel string, modules []string) error {
	var a initramfs.Archive
	if err := a.Tree(root); err != nil {
		return err
	}
	if err := a.NumberedModules(filepath.Join(kernel, "lib/modules"), modules); err != nil {
		return err
	}
	return os.WriteFile(file, a.Finish(), 0o644)
}

// become returns only after a failure.
func become(linux qemu.Linux, more []string) error {
	args, err := linux.Args()
	if err != nil {
		return err
	}
	path, err := exec.LookPath(qemu.Program)
	if err != nil {
		return err
	}
	return syscall.Exec(path, slices.Concat([]string{qemu.Program}, args, more), os.Environ())
}
