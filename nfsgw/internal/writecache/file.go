package writecache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// A cache's file is sparse. It has a table of one page, and then one slot of 1 MiB for each cached write:
//
//	table: | magic 16 | entry 16 | entry 16 | ...
//	entry: | offset in the disk 8 | length 4, or 0 if the slot is free | CRC-32C of both and the data 4 |
//
// Numbers are little-endian. An entry is written after its data, and a signal does not split a write within one page.
// So a killed agent leaves only whole writes. Nothing is synced, because no guest outlives its host's kernel. The
// next release must read this format, since guests keep running during an upgrade.
const (
	magic      = "trinas cache v1\n"
	tableBytes = 4096
	entryBytes = 16
	slots      = (tableBytes - len(magic)) / entryBytes
	slotBytes  = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type file struct {
	*os.File
	used [slots]bool
}

func entryOffset(slot int) int64 { return int64(len(magic) + slot*entryBytes) }
func dataOffset(slot int) int64  { return tableBytes + int64(slot)*slotBytes }

// createFile never leaves a partial file at path, which would count as damaged.
func createFile(path string) (*file, error) {
	f, err := os.OpenFile(path+".new", os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	table := make([]byte, tableBytes)
	copy(table, magic)
	if _, err = f.Write(table); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return &file{File: f}, nil
}

// openFile also returns the writes that the file holds.
func openFile(path string) (*file, []*change, error) {
	opened, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, nil, err
	}
	f := &file{File: opened}
	writes, err := f.readAll()
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read %s: %w", path, err), f.Close())
	}
	return f, writes, nil
}

func (f *file) readAll() (writes []*change, err error) {
	table := make([]byte, tableBytes)
	if n, _ := f.ReadAt(table, 0); n < tableBytes || string(table[:len(magic)]) != magic {
		return nil, errors.New("it was discarded, is damaged, or is from a later release")
	}
	for slot := range slots {
		entry := [entryBytes]byte(table[entryOffset(slot):])
		if entry == [entryBytes]byte{} {
			continue
		}
		w := newWrite(int64(binary.LittleEndian.Uint64(entry[:])), int(min(binary.LittleEndian.Uint32(entry[8:]), slotBytes)))
		if _, err := f.ReadAt(w.data(), dataOffset(slot)); err != nil || encodeEntry(w) != entry {
			return nil, fmt.Errorf("slot %d is damaged", slot)
		}
		w.slot, f.used[slot] = slot, true
		writes = append(writes, w)
	}
	return writes, nil
}

func encodeEntry(w *change) (entry [entryBytes]byte) {
	binary.LittleEndian.PutUint64(entry[:], uint64(w.offset))
	binary.LittleEndian.PutUint32(entry[8:], uint32(len(w.data())))
	binary.LittleEndian.PutUint32(entry[12:], crc32.Update(crc32.Checksum(entry[:12], castagnoli), castagnoli, w.data()))
	return entry
}

// add needs a free slot. After an error, the file does not hold the write.
func (f *file) add(w *change) error {
	w.slot = slices.Index(f.used[:], false)
	_, err := f.WriteAt(w.data(), dataOffset(w.slot))
	if err == nil {
		entry := encodeEntry(w)
		_, err = f.WriteAt(entry[:], entryOffset(w.slot))
	}
	if err != nil {
		f.free(w.slot)
		return err
	}
	f.used[w.slot] = true
	return nil
}

func (f *file) remove(w *change) error {
	if _, err := f.WriteAt(make([]byte, entryBytes), entryOffset(w.slot)); err != nil {
		return err
	}
	f.free(w.slot)
	return nil
}

// free returns a slot's memory to the kernel. That works on every tmpfs.
func (f *file) free(slot int) {
	f.used[slot] = false
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, dataOffset(slot), slotBytes)
}
