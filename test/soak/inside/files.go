package inside

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"trinas/test/soak/noise"
)

const (
	copiesDir = dataDir + "/copies"
	// unfinished holds a copy while it is written or deleted.
	unfinished = dataDir + "/unfinished"

	keptCopies = 4
	copyPause  = 5 * time.Second
)

// sources are the trees of the system disk that are copied in turn. They are small, because files
// cost an emulated guest much more than bytes do.
var sources = []string{"/usr/lib/apt", "/usr/share/zoneinfo/Europe", "/usr/lib/x86_64-linux-gnu/security", "/usr/share/postgresql/15/tsearch_data"}

// files copies, checks, deletes and trims files. Its counter is "copies". Each copy is a numbered
// directory with one of the sources and a large file. That file is unique, so that the blocks of an
// older copy cannot pass for it.
type files struct {
	copies []int // ascending
	newest int
}

func copyDir(number int) string { return fmt.Sprint(copiesDir, "/", number) }

func contents(number int) (tree string, large noise.Data) {
	return sources[number%len(sources)], noise.Data{Name: copyDir(number), SizeBytes: int64(1+number%7)<<20 + int64(number)}
}

func (f *files) open() error {
	entries, err := os.ReadDir(copiesDir)
	if err = errors.Join(err, os.RemoveAll(unfinished)); err != nil {
		return err
	}
	for _, entry := range entries {
		number, err := strconv.Atoi(entry.Name())
		if err != nil {
			return fmt.Errorf("%s has a foreign entry: %w", copiesDir, err)
		}
		f.copies, f.newest = append(f.copies, number), max(f.newest, number)
	}
	slices.Sort(f.copies)
	for number := max(1, f.newest-keptCopies+1); number < f.newest; number++ {
		if !slices.Contains(f.copies, number) {
			return fmt.Errorf("copy %d is missing from %v", number, f.copies)
		}
	}
	fmt.Println(Found, "copies", f.newest)
	return nil
}

func (f *files) loops() []func() error { return []func() error{f.cycle} }

func (f *files) stop() error { return nil }

func (f *files) cycle() error {
	for ; ; time.Sleep(copyPause) {
		if err := f.add(); err != nil {
			return err
		}
		for len(f.copies) > keptCopies {
			if err := f.removeOldest(); err != nil {
				return err
			}
		}
	}
}

func (f *files) add() error {
	number := f.newest + 1
	tree, large := contents(number)
	if err := errors.Join(os.Mkdir(unfinished, 0o755), run("cp", "-a", tree, unfinished+"/tree")); err != nil {
		return err
	}
	file, err := os.Create(unfinished + "/large")
	if err != nil {
		return err
	}
	_, err = io.Copy(file, large.Reader())
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if err := renameDurably(unfinished, copyDir(number)); err != nil {
		return err
	}
	f.copies, f.newest = append(f.copies, number), number
	fmt.Println(Durable, "copies", number)
	return nil
}

// removeOldest checks a copy before it deletes it.
func (f *files) removeOldest() error {
	oldest := f.copies[0]
	if err := errors.Join(dropCache(), checkCopy(oldest)); err != nil {
		return err
	}
	if err := renameDurably(copyDir(oldest), unfinished); err != nil {
		return err
	}
	f.copies = f.copies[1:]
	// ext4 trims only blocks whose release is in its journal.
	return errors.Join(os.RemoveAll(unfinished), syncData(), run("fstrim", dataDir))
}

func syncData() error { return run("sync", "--file-system", dataDir) }

func renameDurably(from, to string) error {
	if err := syncData(); err != nil {
		return err
	}
	return errors.Join(os.Rename(from, to), syncData())
}

func checkCopy(number int) error {
	tree, large := contents(number)
	file, err := os.Open(copyDir(number) + "/large")
	if err != nil {
		return err
	}
	defer file.Close()
	return errors.Join(large.Check(file), run("diff", "--recursive", "--brief", "--no-dereference", tree, copyDir(number)+"/tree"))
}

func (f *files) check() (err error) {
	for _, number := range f.copies {
		err = errors.Join(err, checkCopy(number))
	}
	return err
}
