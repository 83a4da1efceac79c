package pool

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"trinas/replica/disk"
)

// BenchmarkGuard reads and overwrites random places of a real file in the page cache, with and without a
// guard. It also reports the process's CPU time, which depends less on the machine's load.
func BenchmarkGuard(b *testing.B) {
	const fileBytes = 64 << 20
	plain, err := disk.OS(b.TempDir()).Open("file", disk.Create)
	if err != nil {
		b.Fatal(err)
	}
	defer plain.Close()
	for off := int64(0); off < fileBytes; off += disk.BlockBytes {
		if _, err := plain.WriteAt(make([]byte, disk.BlockBytes), off); err != nil {
			b.Fatal(err)
		}
	}
	guarded := guardedFile{newGuard("hdd"), plain}
	for _, size := range []int64{4 << 10, 1 << 20} {
		for _, c := range []struct {
			name string
			call func([]byte, int64) (int, error)
		}{
			{"read/plain", plain.ReadAt}, {"read/guarded", guarded.ReadAt},
			{"write/plain", plain.WriteAt}, {"write/guarded", guarded.WriteAt},
		} {
			b.Run(fmt.Sprintf("%dKiB/%s", size>>10, c.name), func(b *testing.B) {
				p, before := make([]byte, size), cpuNanos(b)
				for b.Loop() {
					if _, err := c.call(p, size*rand.Int64N(fileBytes/size)); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64(cpuNanos(b)-before)/float64(b.N), "cpu-ns/op")
			})
		}
	}
}

func cpuNanos(b *testing.B) int64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return usage.Utime.Nano() + usage.Stime.Nano()
}
