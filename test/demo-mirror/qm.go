package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/test/lab/vm"
)

// This file stands in for Proxmox's qm, as far as trinas points test uses it. A link named qm to this
// program passes its arguments to the demo, which starts a real QEMU.

// qmVariable has the path of the demo's socket.
const qmVariable = "DEMO_QM_SOCKET"

// beQM is the program's main function under that name.
func beQM() int {
	conn, err := net.Dial("unix", os.Getenv(qmVariable))
	var answer []byte
	if err == nil {
		fmt.Fprintln(conn, strings.Join(os.Args[1:], " "))
		answer, err = io.ReadAll(conn)
	}
	text, ok := strings.CutPrefix(string(answer), "ok ")
	if fmt.Println(text); err != nil || !ok {
		return 1
	}
	return 0
}

// qm has the one guest that it has started.
type qm struct {
	*demo
	machine *vm.Machine
}

// serveQM provides qm for the far site until the listener is closed.
func (d *demo) serveQM(ctx context.Context) (net.Listener, error) {
	self, err := os.Executable()
	socket := filepath.Join(d.lab.Dir, "qm.sock")
	if err = errors.Join(err, os.Symlink(self, filepath.Join(d.lab.Dir, "qm")), os.Setenv(qmVariable, socket), os.Setenv("PATH", d.lab.Dir+":"+os.Getenv("PATH"))); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	go func() {
		q := &qm{demo: d}
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			line, _ := bufio.NewReader(conn).ReadString('\n')
			if answer, err := q.do(ctx, strings.Fields(line)); err != nil {
				fmt.Fprint(conn, err)
			} else {
				fmt.Fprint(conn, "ok ", answer)
			}
			conn.Close()
		}
	}()
	return l, nil
}

func (q *qm) do(ctx context.Context, args []string) (answer string, err error) {
	n, agent := q.far, filepath.Join(q.lab.Dir, "agent.sock")
	image := fmt.Sprintf("images/%s/vm-%[1]s-disk-0.raw", args[1])
	switch args[0] {
	case "start":
		if _, err = n.CLI(ctx, "image", "activate", volume, image); err == nil {
			q.machine, err = q.image.Start(ctx, n.Host, vm.Options{Name: "test", Dir: q.lab.Dir, Args: "run=99",
				Disk: "nbd+unix:///" + volume + "/" + image + "?socket=" + n.DiskSocket(),
				QEMU: []string{"-chardev", "socket,id=agent,server=on,wait=off,path=" + agent, "-device", "virtio-serial-device",
					"-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"}})
		}
	case "status":
		select {
		case <-q.machine.Ended():
			answer = "status: stopped"
		default:
			answer = "status: running"
		}
	case "guest":
		err = ping(agent)
	case "stop":
		if q.machine != nil {
			q.machine.Kill()
		}
		_, err = n.CLI(ctx, "image", "deactivate", volume, image)
	case "destroy":
		if err = os.WriteFile(n.GuestFile(args[1]), []byte("lock: destroyed\n"), 0o600); err == nil {
			_, err = n.CLI(ctx, "image", "rm", volume, image, "--yes")
		}
		err = cmp.Or(err, os.Remove(n.GuestFile(args[1])))
	}
	return answer, err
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
	l, err := d.serveQM(ctx)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := d.trinas(ctx, d.far, "points", "test", "office/100", d.far.ConfigFlag(), "--run-dir="+d.lab.Dir); err != nil {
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
