package thin

import (
	"strings"
	"testing"
)

const mib, gib = 1 << 20, 1 << 30

// statusOf returns a pool of 100 GiB with 100 MiB of metadata, of which these percentages are used.
func statusOf(data, metadata uint64) Status {
	return Status{ChunkBytes: 64 << 10, Chunks: 100 << 14, UsedChunks: data << 14, MetadataBlocks: 100 << 8, UsedMetadataBlocks: metadata << 8}
}

// Goal: data and metadata each limit the space, and the verdict names the one that is short.
func TestPool_Limits(t *testing.T) {
	noMetadata, readOnly := statusOf(10, 100), statusOf(10, 10)
	noMetadata.ReadOnly, readOnly.ReadOnly = true, true
	for _, c := range []struct {
		status    Status
		usableMiB uint64
		exhausted bool
		state     State
		do        string
	}{
		{statusOf(84, 10), 13 << 10, false, OK, ""},
		{statusOf(85, 10), 12 << 10, false, NearFull, "run lvextend -L +26G my-vg/data if"},
		{statusOf(97, 10), 96, false, Full, "-L"},
		{statusOf(99, 10), 96, true, Full, "-L"},
		{statusOf(100, 10), 0, true, Full, "-L"},
		{statusOf(10, 94), 2016, false, NearFull, "run lvextend --poolmetadatasize +26M my-vg/data if"},
		{statusOf(10, 98), 96, true, Full, "--poolmetadatasize"},
		{noMetadata, 0, true, Full, "--poolmetadatasize"},
		{readOnly, 0, true, Full, "lvconvert --repair my-vg/data"},
		{Status{Damaged: true}, 0, true, Full, "lvconvert --repair my-vg/data"},
	} {
		usable, exhausted := c.status.usable(0)
		v := pool{device: "my--vg-data-tpool", status: &c.status}.judge(Stack{})
		if usable/mib != c.usableMiB || exhausted != c.exhausted || v.State != c.state || !strings.Contains(v.Do, c.do) {
			t.Errorf("%+v: %d MiB, exhausted %t, %+v", c, usable/mib, exhausted, v)
		}
	}
}

// Goal: the advised sizes end the problem, even for a pool that is completely full.
func TestPool_Advice(t *testing.T) {
	s := statusOf(100, 100)
	p := pool{device: "pve-data-tpool", status: &s}
	if v := p.judge(Stack{}); !strings.Contains(v.Do, "--poolmetadatasize +26M pve/data and lvextend -L +26G pve/data") {
		t.Fatal(v.Do)
	}
	s.Chunks += 26 * gib / s.ChunkBytes
	s.MetadataBlocks += 26 * mib / metadataBlockBytes
	if v := p.judge(Stack{}); v.State != OK {
		t.Errorf("%+v", v)
	}
}

func TestParseStatus(t *testing.T) {
	good := Status{ChunkBytes: 64 << 10, Chunks: 4096, UsedChunks: 30, MetadataBlocks: 1024, UsedMetadataBlocks: 112}
	broken := good
	broken.ReadOnly, broken.Damaged = true, true
	for line, want := range map[string]Status{
		"1 112/1024 30/4096 - rw discard_passdown queue_if_no_space - 256 ":           good,
		"1 112/1024 30/4096 - ro discard_passdown queue_if_no_space needs_check 256 ": broken,
		"Fail": {Damaged: true}, "Error": {}, "1 0/0 0/0": {},
	} {
		if got, err := parseStatus(line, 256*mib); got != want || (err != nil) != (want == Status{}) {
			t.Errorf("%q: %+v, %v", line, got, err)
		}
	}
}
