// Package inside is the first process of powercut's emulated host. In each boot it checks what the last
// power cut has left, runs guests, and asks for the next cut.
//
// It must never let a replica's repair hide a lost write.
package inside

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
	"trinas/test/lab/vm"
)

// A boot ends with a line on the console that has one of these prefixes.
const (
	CutPrefix     = "cut the power: "
	FailurePrefix = "failure: "
)

// roundTimeout is the time after which the agents count as hung, by the host's own clock.
const roundTimeout = 2 * time.Minute

const (
	volumeName = "v"
	// agentConfig makes checkpoints frequent and resyncs long enough to be cut. With
	// the small cache, a node that has missed a copy needs a resync.
	agentConfig = lab.MetricsConfig + `[log]
limit = "256MiB"
segment = "16MiB"
cache = "1MiB"
stuck_after = "2m"
[resync]
rate = "4MiB"
[verify]
interval = "0s"
[checkpoint]
interval = "1s"
`
)

// round is one boot.
type round struct {
	layout     Layout
	seed       uint64
	boot, cuts int // the first boot is 0, and the last one only checks
	random     *rand.Rand
	began      time.Time

	lab    *lab.Lab
	guests []*guest // by their kinds
}

// Main never returns.
func Main() {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	r := &round{began: time.Now()}
	if report, err := r.run(ctx); err == nil {
		fmt.Println(CutPrefix + report)
	} else {
		r.printLogs()
		fmt.Println("\n" + FailurePrefix + strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	for { // the guests keep writing until the power is gone
		time.Sleep(time.Hour)
	}
}

func (r *round) run(ctx context.Context) (report string, err error) {
	if err := r.setUp(ctx); err != nil {
		return "", err
	}
	if r.boot == 0 {
		err = r.formCluster(ctx)
	} else {
		err = r.audit(ctx)
	}
	if err != nil {
		return "", err
	}
	if r.boot < r.cuts {
		return r.workUntilMoment(ctx)
	}
	steps := r.guests[nbdGuest].model.done + r.guests[nfsGuest].model.done
	return fmt.Sprintf("every replica has all %d acknowledged steps and the copies (%s)", steps, versions()), nil
}

func (r *round) setUp(ctx context.Context) (err error) {
	if r.layout, err = FindLayout(os.Getenv("layout")); err != nil {
		return err
	}
	if _, err := fmt.Sscanf(os.Getenv("round"), "%d,%d,%d", &r.seed, &r.boot, &r.cuts); err != nil {
		return fmt.Errorf("the kernel's command line: %w", err)
	}
	r.random = rand.New(rand.NewPCG(r.seed, uint64(r.boot)))
	if err := enterRoot(); err != nil {
		return err
	}
	r.say("booted")
	config := agentConfig
	if r.random.IntN(2) == 0 {
		config += "incremental_above = \"1\"\n"
	}
	if r.lab, err = lab.Open(ctx, lab.Options{Binary: "/bin/trinas", Nodes: nodes, Config: config, Debug: true}); err != nil {
		return err
	}
	for k := range guestKinds {
		g, err := newGuest(k, r.seed)
		if err != nil {
			return err
		}
		r.guests = append(r.guests, g)
	}
	return r.mountDisks(ctx)
}

// enterRoot changes from the initramfs to the root disk, as switch_root(8) does.
func enterRoot() error {
	if err := errors.Join(vm.SetUp(), os.Mkdir("/sys", 0o755), os.Mkdir("/new", 0o755), unix.Mount("sysfs", "/sys", "sysfs", 0, "")); err != nil {
		return err
	}
	err := unix.Mount(device("root"), "/new", "ext4", unix.MS_NOATIME, "")
	for _, dir := range []string{"/dev", "/proc", "/sys"} {
		err = errors.Join(err, unix.Mount(dir, "/new"+dir, "", unix.MS_MOVE, ""))
	}
	if err = errors.Join(err, os.Chdir("/new"), unix.Mount(".", "/", "", unix.MS_MOVE, ""), unix.Chroot(".")); err != nil {
		return fmt.Errorf("mount the root disk: %w", err)
	}
	return os.Setenv("PATH", "/bin")
}

// device returns the path of the disk with a serial number, or a path that does not exist.
func device(serial string) string {
	files, _ := filepath.Glob("/sys/block/*/serial")
	for _, file := range files {
		if b, _ := os.ReadFile(file); string(b) == serial {
			return "/dev/" + filepath.Base(filepath.Dir(file))
		}
	}
	return "/dev/missing-" + serial
}

func versions() string {
	linux, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	all := "Linux " + strings.TrimSpace(string(linux))
	if zfs, err := os.ReadFile("/sys/module/zfs/version"); err == nil {
		all += ", OpenZFS " + strings.TrimSpace(string(zfs))
	}
	return all
}

func (r *round) say(format string, args ...any) {
	fmt.Printf("%5.1f s: %s\n", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

func (r *round) printLogs() {
	const tailBytes = 16 << 10
	kernel := make([]byte, tailBytes)
	if n, err := unix.Klogctl(unix.SYSLOG_ACTION_READ_ALL, kernel); err == nil {
		fmt.Printf("The kernel has logged:\n%s", kernel[:n])
	}
	if r.lab == nil {
		return
	}
	for _, n := range r.lab.Nodes {
		b, _ := os.ReadFile(n.LogFile())
		fmt.Printf("%s has logged:\n%s", n.Name, b[max(0, len(b)-tailBytes):])
	}
}
