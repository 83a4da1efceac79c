package records

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab/vm"
)

// This file is the program as the machine's first process. It says on the serial line:
//
//	found N          records 1 to N are on the disk when it starts
//	record N         record N was written: the disk has acknowledged it, with a flush
//	refused N WHY    it could not be; it is tried again
//	broken WHY       the end

const (
	pace       = 5 * time.Millisecond // between two records: about what a busy database commits, and no load
	tryAgain   = 100 * time.Millisecond
	diskDevice = "/dev/vda"
	readBytes  = 64 << 10
)

// Inside never returns.
func Inside() {
	err := work()
	fmt.Println("broken", err)
	for {
		time.Sleep(time.Hour) // a first process that ends is a kernel panic
	}
}

func work() error {
	if err := vm.SetUp(); err != nil {
		return err
	}
	run, err := runNumber()
	if err != nil {
		return err
	}
	disk, err := unix.Open(diskDevice, unix.O_RDWR|unix.O_DIRECT|unix.O_DSYNC, 0)
	if err != nil {
		return fmt.Errorf("%s: %w", diskDevice, err)
	}
	// O_DIRECT wants it aligned.
	buffer, err := unix.Mmap(-1, 0, readBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	last, err := find(disk, buffer)
	if err != nil {
		return err
	}
	fmt.Println("found", last)
	if last > 0 {
		go answerPings()
	}
	return write(disk, buffer[:Bytes], last, run)
}

// agentPort is the guest's only virtio serial port, if it has one.
const agentPort = "/dev/vport*"

// answerPings is as much of QEMU's guest agent as a restore test asks.
func answerPings() {
	ports, _ := filepath.Glob(agentPort)
	if len(ports) == 0 {
		return
	}
	port, err := os.OpenFile(ports[0], os.O_RDWR, 0)
	for line := make([]byte, 256); err == nil || err == io.EOF; time.Sleep(tryAgain) { // EOF: nobody is connected
		var n int
		if n, err = port.Read(line); bytes.Contains(line[:n], []byte("guest-ping")) {
			_, err = port.WriteString("{\"return\": {}}\n")
		}
	}
}

// runNumber is what the kernel's command line says of this incarnation.
func runNumber() (uint64, error) {
	b, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return 0, err
	}
	for word := range strings.FieldsSeq(string(b)) {
		if number, ok := strings.CutPrefix(word, "run="); ok {
			return strconv.ParseUint(number, 10, 64)
		}
	}
	return 0, errors.New("no run= on the kernel's command line")
}

// find gives the number of the last record.
func find(disk int, buffer []byte) (last uint64, err error) {
	for last < Max {
		if _, err := unix.Pread(disk, buffer, int64(last)*Bytes); err != nil {
			return 0, fmt.Errorf("read from record %d on: %w", last+1, err)
		}
		for block := range slices.Chunk(buffer, Bytes) {
			r, written, err := Parse(block)
			if err == nil && written && r.Number != last+1 {
				err = fmt.Errorf("it says %d", r.Number)
			}
			if err != nil || !written {
				return last, err
			}
			last++
		}
	}
	return last, nil
}

// write appends records until the disk is full.
func write(disk int, block []byte, last, run uint64) error {
	for number := last + 1; number <= Max; {
		Record{number, run}.Put(block)
		if _, err := unix.Pwrite(disk, block, int64(number-1)*Bytes); err != nil {
			fmt.Println("refused", number, err)
			time.Sleep(tryAgain)
			continue
		}
		fmt.Println("record", number)
		number++
		time.Sleep(pace)
	}
	return errors.New("the disk is full")
}
