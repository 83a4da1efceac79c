// Command demo-mirror shows a guest surviving the loss of its site. Three real agents are the office,
// and one behind a link of 100 Mbit/s and 50 ms is the far site. A QEMU guest writes numbered records,
// the far site tests its copy, the office is killed, the guest starts at the far site, writes more, and
// returns. The same program is the guest's first process.
//
// It must never say PASS without having checked every record, and never leave a process or a
// namespace behind.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"trinas/test/lab"
	"trinas/test/lab/records"
)

const limit = 6 * time.Minute

func main() {
	if os.Getpid() == 1 && len(os.Args) == 1 {
		records.Inside()
	}
	d := &demo{began: time.Now()}
	binary := flag.String("binary", "build/trinas", "the trinas program")
	dir := flag.String("dir", "", "where the agents' data go: a directory on a disk (default /var/tmp)")
	flag.StringVar(&d.kernel, "kernel", "build/kernel", "the directory that test/kernel.sh has made")
	flag.DurationVar(&d.every, "every", 30*time.Second, "the mirror's interval")
	flag.Parse()
	status, done, err := lab.Private()
	if done && err == nil {
		os.Exit(status)
	}
	if err == nil {
		d.binary, err = filepath.Abs(*binary)
	}
	if err == nil {
		err = d.run(lab.Options{Binary: *binary, Dir: *dir, Nodes: 4, Name: "mirror", Proxmox: true})
	}
	if err != nil {
		fmt.Printf("%v\ndemo-mirror: FAIL\n", err)
		os.Exit(1)
	}
	fmt.Println("demo-mirror: PASS")
}

func (d *demo) run(opt lab.Options) (err error) {
	signalled, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(signalled, limit)
	defer cancel()
	if err := lab.Need("ip", "qemu-system-x86_64"); err != nil {
		return err
	}
	if d.lab, err = lab.Open(ctx, opt); err != nil {
		return err
	}
	err = d.play(ctx)
	cancel() // ends the guest
	if err = errors.Join(err, d.lab.Close()); err != nil && signalled.Err() == nil {
		return fmt.Errorf("%w\nthe agents' data and logs are in %s", err, d.lab.Dir)
	}
	return errors.Join(err, d.lab.Remove())
}
