package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"trinas/test/lab/initramfs"
)

// This file is the program as the machine's first process. It says on the serial line:
//
//	ready                it has read the disk, and begins
//	did WORKER N         step N is done
//	refused WORKER N WHY it is not; it is tried again
//	broken WHY           something else was read than written, or the end
//
// and obeys, with an answer of the same word:
//
//	pause, go            no step is under way meanwhile
//	grow BYTES           waits until the disk has this size, and uses the new part
//	fill                 files on the second disk's ext4
//	trim                 deletes them but for one, and discards what is free

const (
	pace     = 10 * time.Millisecond // between two steps of a worker
	tryAgain = 100 * time.Millisecond
	folder   = "/data"

	files     = 3
	fileBytes = 8 << 20
)

// inside never returns.
func inside() {
	fmt.Println("broken", work())
	for {
		time.Sleep(time.Hour) // a first process that ends is a kernel panic
	}
}

// program is the machine's work on its first disk.
type program struct {
	run  uint64
	disk *os.File
	gate sync.RWMutex // held by each step; for writing: while they pause
}

func work() error {
	p := &program{}
	err := p.prepare()
	if err != nil {
		return err
	}
	if p.disk, err = os.OpenFile("/dev/vda", os.O_RDWR|unix.O_DIRECT, 0); err != nil {
		return err
	}
	p.gate.Lock()
	for i := range uint64(workers) {
		if err := p.start(i); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	p.gate.Unlock()
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		word, argument, _ := strings.Cut(in.Text(), " ")
		if err := p.obey(word, argument); err != nil {
			return fmt.Errorf("%s: %w", word, err)
		}
		fmt.Println(word)
	}
	return errors.Join(in.Err(), io.EOF)
}

func (p *program) prepare() error {
	for kind, at := range map[string]string{"devtmpfs": "/dev", "proc": "/proc"} {
		if err := unix.Mount(kind, at, kind, 0, ""); err != nil {
			return fmt.Errorf("mount %s: %w", at, err)
		}
	}
	modules, err := filepath.Glob(initramfs.ModulesDir + "/*")
	if err != nil {
		return err
	}
	for _, path := range modules {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		err = unix.FinitModule(int(f.Fd()), "", 0)
		f.Close()
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	// What the host says must not come back to it.
	line, err := unix.IoctlGetTermios(0, unix.TCGETS)
	if err != nil {
		return err
	}
	line.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(0, unix.TCSETS, line); err != nil {
		return err
	}
	b, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return err
	}
	_, words, _ := strings.Cut(string(b), " run=")
	_, err = fmt.Sscan(words, &p.run)
	return err
}

func (p *program) obey(word, argument string) error {
	switch word {
	case "pause":
		p.gate.Lock()
	case "go":
		p.gate.Unlock()
	case "grow":
		want, err := strconv.ParseInt(argument, 10, 64)
		for size := int64(0); size != want && err == nil; time.Sleep(pace) {
			size, err = p.disk.Seek(0, io.SeekEnd)
		}
		if err != nil {
			return err
		}
		return p.start(workers)
	case "fill":
		return fill()
	case "trim":
		return trim()
	default:
		return errors.New("an unknown word")
	}
	return nil
}

// start has one more worker read its area and go to work.
func (p *program) start(worker uint64) error {
	// Memory that O_DIRECT takes.
	area, err := unix.Mmap(-1, 0, areaBytes+mostBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	area, buffer := area[:areaBytes], area[areaBytes:]
	from := int64(worker) * areaBytes
	if _, err := p.disk.ReadAt(area, from); err != nil {
		return err
	}
	go func() {
		for s := newSteps(p.run, worker); ; {
			p.gate.RLock()
			pause := pace
			err := p.step(s.next, from, area, buffer)
			if err == nil {
				fmt.Println("did", worker, s.number)
				s.done()
			}
			p.gate.RUnlock()
			if err != nil {
				fmt.Println("refused", worker, s.number, err)
				pause = tryAgain
			}
			time.Sleep(pause)
		}
	}()
	return nil
}

func (p *program) step(s step, from int64, area, buffer []byte) error {
	at, b := from+int64(s.at), buffer[:s.length]
	switch s.kind {
	case flush:
		return unix.Fdatasync(int(p.disk.Fd()))
	case read:
		if _, err := p.disk.ReadAt(b, at); err != nil {
			return err
		}
		for i := 0; i < len(b); i += sectorBytes {
			if got, want := b[i:][:sectorBytes], area[s.at+i:][:sectorBytes]; !bytes.Equal(got, want) {
				fmt.Printf("broken at %d is %x..., and should be %x...\n", at+int64(i), got[:16], want[:16])
			}
		}
		return nil
	case write, empty:
		s.carryOut(area)
		copy(b, area[s.at:])
		_, err := p.disk.WriteAt(b, at)
		return err
	}
	s.carryOut(area)
	part := unsafe.Pointer(&[2]uint64{uint64(at), uint64(s.length)})
	if s.kind == discard {
		if err := ioctl(p.disk, unix.BLKDISCARD, part); err != nil {
			return err
		}
	}
	return ioctl(p.disk, unix.BLKZEROOUT, part)
}

func ioctl(f *os.File, request uint, argument unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), uintptr(request), uintptr(argument)); errno != 0 {
		return errno
	}
	return nil
}

func fill() error {
	if err := os.Mkdir(folder, 0o755); err != nil {
		return err
	}
	if err := unix.Mount("/dev/vdb", folder, "ext4", 0, ""); err != nil {
		return err
	}
	b := make([]byte, fileBytes)
	for i := range files {
		_, _ = rand.Read(b)
		if err := os.WriteFile(filepath.Join(folder, strconv.Itoa(i)), b, 0o644); err != nil {
			return err
		}
	}
	unix.Sync()
	return nil
}

func trim() error {
	for i := range files - 1 {
		if err := os.Remove(filepath.Join(folder, strconv.Itoa(i))); err != nil {
			return err
		}
	}
	unix.Sync() // ext4 gives back only what is free in its journal too
	f, err := os.Open(folder)
	if err != nil {
		return err
	}
	defer f.Close()
	const fitrim = 0xc0185879 // FITRIM of linux/fs.h
	return ioctl(f, fitrim, unsafe.Pointer(&[3]uint64{0, 1<<64 - 1, 0}))
}
