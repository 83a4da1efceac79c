package main

import (
	"bytes"
	"encoding/xml"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
	"trinas/test/lab"
	"trinas/test/seeds"
)

func firstFaults(seed uint64, dataNodes, count int) (faults []fault) {
	for f := range newPlan(seed, dataNodes).rounds() {
		if faults = append(faults, f); len(faults) == count {
			break
		}
	}
	return faults
}

// Goal: a seed repeats its plan, each round has every kind, the spared node does not restart, the far site's
// only copy is never harmed, and a witness gets neither guests nor primaries.
func TestPlan(t *testing.T) {
	seeds.Each(t, 4, 20, func(t *testing.T, seed uint64) {
		dataNodes := options{witness: seed%2 == 0}.dataNodes()
		faults := firstFaults(seed, dataNodes, 50*len(roundKinds))
		if !slices.Equal(faults, firstFaults(seed, dataNodes, len(faults))) || slices.Equal(faults, firstFaults(seed+1, dataNodes, len(faults))) {
			t.Error("the plan does not follow the seed")
		}
		for round := range slices.Chunk(faults, len(roundKinds)) {
			for _, kind := range roundKinds {
				if !slices.ContainsFunc(round, func(f fault) bool { return f.kind == kind }) {
					t.Errorf("%q is missing from %+v", kind, round)
				}
			}
		}
		for _, f := range faults {
			restarts := f.kind == killAgent || f.kind == killCaching || f.kind == killNode || f.kind == replaceDisk
			needsData := f.kind != killAgent && f.kind != cutCable && f.kind != cutOneWay
			if restarts && f.victim == spared || needsData && max(f.victim, f.other) >= dataNodes || f.victim == farNode && f.kind == cutOneWay ||
				f.other == f.victim || f.other >= officeNodes || max(f.primaries[0], f.primaries[1]) >= dataNodes {
				t.Errorf("the plan has %+v", f)
			}
		}
	})
}

// Goal: a boot fails if it lacks anything that an earlier one has reported as durable. Method: consoles
// that arrive byte by byte, of which the first is cut off within a line.
func TestTranscript(t *testing.T) {
	follow := func(expected ledger, console string) *transcript {
		tr := newTranscript(expected)
		for _, b := range []byte(console) {
			tr.add([]byte{b})
		}
		return tr
	}
	first := follow(nil, "noise\r\n@found commits 0\r\n@ready\r\n@durable commits 12\r\n@durable commits 13")
	if first.err != nil || !first.ready || first.done || first.ledger["commits"] != 12 {
		t.Fatalf("the first boot is %+v", first)
	}
	for console, want := range map[string]string{
		"@found commits 12\n@ready\n@done\n":               "",
		"@found commits 13\n@ready\n@done\n":               "",
		"@found commits 11\n@ready\n@durable commits 12\n": "11 of 12 commits",
		"@ready\n@done\n":                                  "0 of 12 commits",
		"@found commits 12\n@ready\n@failed e2fsck: 4\n":   "e2fsck: 4",
		"@found commits\n":                                 "has the line",
	} {
		got := follow(first.ledger, console)
		if want == "" && (got.err != nil || !got.done) || want != "" && (got.err == nil || !strings.Contains(got.err.Error(), want)) {
			t.Errorf("%q gives %v, want %q", console, got.err, want)
		}
	}
}

// Goal: only repaired findings on the damaged node, during its fault, are accepted.
func TestVerifier_Judge(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	v := verifier{damage: []damagePeriod{{"n2", at(10), at(20)}, {node: "n3", from: at(30)}}}
	for _, test := range []struct {
		nodes          string
		second         int64
		repaired, want bool
	}{
		{"n2", 15, true, true}, {"n3", 99, true, true},
		{"n2", 15, false, false}, {"n2", 5, true, false}, {"n2", 25, true, false}, {"n1", 15, true, false}, {"n2 n3", 15, true, false},
	} {
		finding := replica.VerifyFinding{Nodes: strings.Fields(test.nodes), Time: at(test.second), Repaired: test.repaired}
		if err := v.judge(&replica.VerifyStatus{Began: new(at(0)), Findings: []replica.VerifyFinding{finding}}); (err == nil) != test.want {
			t.Errorf("%+v gives %v", test, err)
		}
	}
}

// Goal: damage hits data and never a hole, wherever it is aimed.
func TestDamage(t *testing.T) {
	const dataAt = 1 << 20
	for _, offset := range []int64{0, dataAt, 3 * dataAt} {
		f, err := os.Create(filepath.Join(t.TempDir(), "object"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		right, got := bytes.Repeat([]byte{1}, 4096), make([]byte, 4096)
		if _, err := f.WriteAt(right, dataAt); err != nil {
			t.Fatal(err)
		}
		if err := damage(f.Name(), offset); err != nil {
			t.Fatal(err)
		}
		if _, err := f.ReadAt(got, dataAt); err != nil || bytes.Equal(got, right) || !bytes.Equal(got[sectorBytes:], right[sectorBytes:]) {
			t.Errorf("offset %d has not damaged exactly the first sector of the data: %v", offset, err)
		}
	}
}

// Goal: freed segments that wait to be recycled are no leak, but anything else that stays is one.
func TestCheckEmptied(t *testing.T) {
	for name, test := range map[string]struct {
		volumeMiB, logInUseMiB, logFilesMiB, otherMiB int64
		want                                          string
	}{
		"11 freed segments":  {0, 128, 340, 8, ""},
		"16 freed segments":  {0, 128, 420, 8, ""},
		"18 freed segments":  {0, 128, 452, 8, "its disks have"},
		"log over its limit": {0, 272, 308, 8, "its log has"},
		"files stay":         {0, 128, 164, 17, "its disks have"},
		"data stays":         {9, 128, 164, 8, "volume vms"},
	} {
		volumes := []replica.VolumeStatus{{Name: "vms", UsedBytes: uint64(test.volumeMiB * mib)}}
		left := diskUse{bytes: (test.logFilesMiB + test.otherMiB) * mib, logBytes: test.logFilesMiB * mib}
		err := checkEmptied(volumes, test.logInUseMiB*mib, left, 2)
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

// Goal: each resource fails the run when it grows, unless the data grows with it. Method: an hour of
// readings of the spared node.
func TestJudgeTrends(t *testing.T) {
	for name, test := range map[string]struct {
		grow func(r *reading, by int)
		want string
	}{
		"nothing":     {func(*reading, int) {}, ""},
		"data":        {func(r *reading, by int) { r.onDisk.bytes, r.usedBytes = int64(by*mib/4), float64(by*mib/4) }, ""},
		"unmerged":    {func(r *reading, by int) { r.onDisk.bytes, r.usedBytes = int64(by*mib), float64(by*mib) }, "used space"},
		"tables":      {func(r *reading, by int) { r.heapBytes, r.tableBytes = float64(by*mib), float64(by*mib) }, ""},
		"log fills":   {func(r *reading, by int) { r.onDisk.bytes, r.onDisk.logBytes = int64(by*mib/4), int64(by*mib/4) }, ""},
		"endless log": {func(r *reading, by int) { r.onDisk.bytes, r.onDisk.logBytes = int64(by*mib*2), int64(by*mib*2) }, "disk use"},
		"disk":        {func(r *reading, by int) { r.onDisk.bytes = int64(by * mib) }, "disk use"},
		"resident":    {func(r *reading, by int) { r.residentBytes = float64(by * mib) }, "resident memory"},
		"heap":        {func(r *reading, by int) { r.heapBytes = float64(by * mib) }, "live heap"},
		"goroutines":  {func(r *reading, by int) { r.goroutinesByFunction = map[string]float64{"read": float64(by)} }, "goroutines"},
		"descriptors": {func(r *reading, by int) { r.descriptors = float64(by) }, "descriptors"},
		"files":       {func(r *reading, by int) { r.onDisk.files = by }, "files"},
		"journal":     {func(r *reading, by int) { r.linesPerMinute = float64(by) }, "journal lines"},
		"restarts":    {func(r *reading, by int) { r.pid = by }, "samples are missing"},
	} {
		var readings []reading
		for at := time.Duration(0); at < time.Hour; at += sampleInterval {
			r := reading{at: at}
			test.grow(&r, len(readings))
			readings = append(readings, r)
		}
		s := &soak{progress: io.Discard, faultsTo: time.Hour, faults: []injected{{kind: cutCable, to: time.Minute}},
			lab:      &lab.Lab{Nodes: []*lab.Node{{Host: &lab.Host{Name: "n1"}}}},
			recorder: &recorder{readings: map[string][]reading{"n1": readings}}}
		if err := s.judgeTrends(); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
		var chart struct {
			Panels []struct{} `xml:"g"`
		}
		if err := xml.Unmarshal(s.chart(time.Hour), &chart); err != nil || len(chart.Panels) != len(resources) {
			t.Errorf("%s: the chart has %d panels: %v", name, len(chart.Panels), err)
		}
	}
}
