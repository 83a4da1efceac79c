package main

import (
	"strings"
	"testing"

	"trinas/test/lab/records"
)

// Goal: what was acknowledged and is not there, or is the other guest's, is found.
func TestCheck(t *testing.T) {
	disk := make([]byte, records.DiskBytes)
	fill := func(from, to, run uint64) {
		for n := from; n <= to; n++ {
			records.Record{Number: n, Run: run}.Put(disk[(n-1)*records.Bytes:][:records.Bytes])
		}
	}
	fill(1, 10, 1)
	fill(11, 21, 2) // of the last nobody was told
	first, second := records.Said{Last: 9}, records.Said{Found: 10, Last: 20}
	if err := check(disk, first, second); err != nil {
		t.Error(err)
	}
	tests := []struct {
		name   string
		spoil  func()
		first  records.Said
		second records.Said
		want   string
	}{
		{"the new guest found too few", func() {}, records.Said{Last: 11}, second, "records 11 to 11 are lost"},
		{"lost", func() { clear(disk[14*records.Bytes:][:records.Bytes]) }, first, second, "record 15 is lost"},
		{"the old guest wrote late", func() { fill(15, 15, 1) }, first, second, "is 15 of guest 1"},
		{"damaged", func() { disk[3*records.Bytes+99]++ }, first, second, "record 4: damaged"},
		{"ahead", func() {}, first, records.Said{Found: 10, Last: 19}, "record 21 is there"},
	}
	for _, tt := range tests {
		fill(1, 10, 1)
		fill(11, 21, 2)
		tt.spoil()
		if err := check(disk, tt.first, tt.second); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}
