// Package seeds gives a randomized test its seeds. They are fixed, unless the environment chooses
// others: SEEDS is their number, and FIRST the first one. Every package's tests may import this one.
package seeds

import (
	"fmt"
	"os"
	"strconv"
	"testing"
)

// List returns the seeds of a test. Unless SEEDS is set, there are short of them under -short, and
// otherwise full.
func List(t testing.TB, short, full int) []uint64 {
	t.Helper()
	if testing.Short() {
		full = short
	}
	list := make([]uint64, fromEnvironment(t, "SEEDS", uint64(full)))
	for i := range list {
		list[i] = First(t) + uint64(i)
	}
	return list
}

// First returns the seed of a test that needs only one.
func First(t testing.TB) uint64 {
	t.Helper()
	return fromEnvironment(t, "FIRST", 1)
}

// Each starts a parallel subtest for each seed of List, and returns their number. The subtests run
// after the calling test has returned, so a check of their totals belongs in t.Cleanup.
func Each(t *testing.T, short, full int, run func(t *testing.T, seed uint64)) int {
	t.Helper()
	list := List(t, short, full)
	for _, seed := range list {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			run(t, seed)
		})
	}
	return len(list)
}

func fromEnvironment(t testing.TB, name string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		t.Fatalf("%s=%q is not a whole number: correct it, or unset it", name, text)
	}
	return n
}
