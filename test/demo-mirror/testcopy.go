package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/test/internal/wait"
	"trinas/test/lab"
	"trinas/test/lab/vm"
	"trinas/test/qmstandin"
)

// runTestGuest lets the stand-in for qm start a real QEMU. That guest's agent then answers for it.
func (d *demo) runTestGuest(ctx context.Context, proxmox string) error {
	var vmid string
	for ; vmid == ""; _ = wait.Sleep(ctx, lab.PollInterval) {
		if ctx.Err() != nil {
			return errors.New("no guest was started")
		}
		raw, _ := os.ReadFile(filepath.Join(proxmox, "wanted")) // on-start creates it
		vmid = strings.TrimSpace(string(raw))
	}
	agent := filepath.Join(d.lab.Dir, "agent.sock")
	_, err := d.image.Start(ctx, d.far.Host, vm.Options{Name: "test", Dir: d.lab.Dir, Args: "run=99",
		Disk: fmt.Sprintf("nbd+unix:///%s/images/%s/vm-%[2]s-disk-0.raw?socket=%s", volume, vmid, d.far.DiskSocket()),
		QEMU: []string{"-pidfile", filepath.Join(proxmox, "qemu.pid"), "-chardev", "socket,id=agent,server=on,wait=off,path=" + agent,
			"-device", "virtio-serial-device", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"}})
	if err != nil {
		return err
	}
	for ; ping(agent) != nil; _ = wait.Sleep(ctx, lab.PollInterval) {
		if ctx.Err() != nil {
			return errors.New("the guest's agent has not answered")
		}
	}
	return os.WriteFile(filepath.Join(proxmox, "answers"), nil, 0o600)
}

// installQM gives the stand-in the steps that Proxmox leaves to the storage plugin.
func (d *demo) installQM(proxmox string) error {
	path, err := qmstandin.Install(proxmox)
	err = errors.Join(err, os.Setenv("PATH", path))
	for name, steps := range map[string]string{
		"on-start":   `image activate; echo "$vmid" >wanted`,
		"on-stop":    `kill -KILL "$(cat qemu.pid)"; image deactivate`,
		"on-destroy": `echo 'lock: destroyed' >"$conf"; image rm --yes`,
	} {
		image := fmt.Sprintf(`image() { '%s' image "$@" %s "images/$vmid/vm-$vmid-disk-0.raw" --socket '%s' >&2; }`, d.binary, volume, d.far.Socket())
		err = errors.Join(err, os.WriteFile(filepath.Join(proxmox, name), []byte(image+"\n"+steps+"\n"), 0o600))
	}
	return err
}

func ping(socket string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	fmt.Fprintln(conn, `{"execute": "guest-ping"}`)
	_, err = bufio.NewReader(conn).ReadString('\n')
	return err
}

// testCopy has the far site start its copy while the office's guest runs. The guest's agent answers only
// after the guest has checked the records on its disk.
func (d *demo) testCopy(ctx context.Context) error {
	proxmox := d.far.ProxmoxDir()
	if err := d.installQM(proxmox); err != nil {
		return err
	}
	testing, endTest := context.WithCancel(ctx)
	guestErr := make(chan error, 1)
	go func() { guestErr <- d.runTestGuest(testing, proxmox) }()
	err := d.trinas(ctx, d.far, "points", "test", "office/100", d.far.ConfigFlag(), "--run-dir="+d.lab.Dir)
	endTest()
	if err := errors.Join(err, <-guestErr); err != nil {
		return err
	}
	status, err := d.far.MirrorStatus(ctx)
	if err != nil {
		return err
	}
	test := status.Guests[0].LastTest
	left, err := d.far.CLI(ctx, "ls", "-R", volume)
	trash, trashErr := d.far.CLI(ctx, "trash", "list")
	if test.Result != control.TestPassed || strings.Contains(string(left)+string(trash), "vm-9999") {
		return fmt.Errorf("the test's result is %+v, and it leaves\n%s%s", test, left, trash)
	}
	d.figure("restore test at the far site", "passed in %.1f s", test.TookSec)
	return errors.Join(err, trashErr)
}
