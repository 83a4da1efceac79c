package main

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// Goal: pgbench's rates are found among its other lines, and a run without commits gives no figure.
func TestParseGuest(t *testing.T) {
	const first = "number of clients: 1\nlatency average = 26.667 ms\ntps = 37.500000 (without initial connection time)\n"
	if got, err := parseGuest(first+"tps = 150", "tps", 2); err != nil || !slices.Equal(got, []float64{37.5, 150}) {
		t.Errorf("%v, %v", got, err)
	}
	for _, second := range []string{"", "tps = 0.000000\n", "tps = nan\n", "ms = 3\n", first + first} {
		if got, err := parseGuest(first+second, "tps", 2); err == nil {
			t.Errorf("%q gives %v", second, got)
		}
	}
}

// Goal: the default names all columns, and a wrong name is refused.
func TestParseColumns(t *testing.T) {
	if got, err := parseColumns(allColumns, "trinas"); err != nil || len(got) != 5 {
		t.Errorf("%v, %v", got, err)
	}
	for _, list := range []string{"", "ceph,", "zfs"} {
		if got, err := parseColumns(list, "trinas"); err == nil {
			t.Errorf("%q gives %v", list, got)
		}
	}
}

// Goal: a failed cell is marked and reported, and costs no other cell.
func TestPrintTable_FailedCell(t *testing.T) {
	rows := []usersRow{
		{name: "copy", units: []string{"MB/s", "flushes"}, slow: 4},
		{name: "read", units: []string{"IOPS"}, slow: 1},
	}
	var out strings.Builder
	err := printTable(&out, rows, []column{{title: "A"}, {title: "B"}}, 1, func(r usersRow, c column) ([]float64, error) {
		if r.name == "copy" && c.title == "A" {
			return nil, errors.New("no disk")
		}
		return []float64{123.4, 0.678}, nil
	})
	const want = `| Workload | Slowed | A | B |
| --- | --- | ---: | ---: |
| copy, MB/s | 4 times | missing | 123 |
| copy, flushes | 4 times | missing | 0.68 |
| read, IOPS | no | 123 | 123 |
`
	if out.String() != want || err == nil || err.Error() != "missing: copy: A: no disk" {
		t.Errorf("%v\n%s", err, &out)
	}
}

// Goal: the columns take turns, and a cell has the median and the range of its rounds.
func TestPrintTable_Rounds(t *testing.T) {
	figures := []float64{30, 500, 10, 300, 20, 100}
	var out strings.Builder
	err := printTable(&out, []usersRow{{name: "read", units: []string{"IOPS"}}}, []column{{title: "A"}, {title: "B"}}, 3,
		func(usersRow, column) (values []float64, _ error) {
			values, figures = figures[:1], figures[1:]
			return values, nil
		})
	if want := "| read, IOPS | no | 20.0 (10.0 to 30.0) | 300 (100 to 500) |\n"; err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("%v\n%s", err, &out)
	}
}
