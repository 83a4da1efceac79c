package verify

import (
	"bytes"
	"strings"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// testBlock returns the block that a letter stands for: 0 is zeros, h is an a whose second half is
// zeros, and any other letter fills the block.
func testBlock(letter byte) []byte {
	block := make([]byte, disk.BlockBytes)
	switch letter {
	case '0':
	case 'h':
		copy(block, bytes.Repeat([]byte("a"), disk.BlockBytes/2))
	default:
		block = bytes.Repeat([]byte{letter}, disk.BlockBytes)
	}
	return block
}

func testExtent(letters string) []byte {
	extent := make([]byte, volume.ExtentBytes)
	for n := range len(letters) {
		copy(blockOf(extent, n), testBlock(letters[n]))
	}
	return extent
}

// parseCopy reads a letter for each block. A ! after it says that the block fails its checksum, a ?
// that it has none, and a ~ that its object is suspect as well.
func parseCopy(text string) *extentCopy {
	c, letters := &extentCopy{part: volume.Part{State: volume.PartRead, Checksums: volume.SumsRight}}, ""
	set := func(bits *[]byte) {
		if *bits == nil {
			*bits = make([]byte, extentBlocks/8)
		}
		(*bits)[0] |= 1 << (len(letters) - 1)
	}
	for _, r := range text {
		switch r {
		case '!':
			set(&c.part.Failed)
		case '?', '~':
			set(&c.part.Unverified)
			c.part.Suspect = r == '~'
		default:
			letters += string(r)
		}
	}
	c.data = testExtent(letters)
	return c
}

func TestVote(t *testing.T) {
	for _, tt := range []struct {
		name, copies string
		oneAway      bool
		want         string // "": unknown
		kept         int    // copies whose bytes a repair has to keep
	}{
		{name: "all agree", copies: "ab ab ab", want: "ab"},
		{name: "failing copies have no vote", copies: "x! x! a", want: "a"},
		{name: "one that passes is enough", copies: "x! a", oneAway: true, want: "a"},
		{name: "none passes", copies: "x! x! x!"},
		{name: "different blocks fail", copies: "x!bc ax!c abx!", want: "abc"},
		{name: "valid copies differ", copies: "a a b", want: "a", kept: 1},
		{name: "a tie", copies: "a b x!"},
		{name: "zeros with valid checksums", copies: "00 00 ab", want: "ab"},
		{name: "the same, written in part since", copies: "h0 h0 ab", want: "ab", kept: 2},
		{name: "zeros in part of a block are data", copies: "hb hb ab", want: "hb", kept: 1},
		{name: "zeros against failing data", copies: "0 0 a!", want: "0"},
		{name: "a checksum beats two without", copies: "a b? b?", want: "a", kept: 2},
		{name: "two without confirm each other", copies: "a? a?", oneAway: true, want: "a"},
		{name: "one without waits for the third", copies: "a? x!", oneAway: true},
		{name: "one without is all that is left", copies: "a? x!", want: "a"},
		{name: "a suspect copy alone", copies: "a~"},
		{name: "suspect copies wait for the third", copies: "a~ a~", oneAway: true},
		{name: "all suspect copies agree", copies: "a~ a~ a~", want: "a"},
		{name: "a suspect copy confirms another", copies: "a~ a?", oneAway: true, want: "a"},
		{name: "suspect copies do not outvote another", copies: "b~ b~ a?", want: "a", kept: 2},
	} {
		var copies []*extentCopy
		for text := range strings.FieldsSeq(tt.copies) {
			copies = append(copies, parseCopy(text))
		}
		got, unknown := vote(copies, !tt.oneAway)
		if unknown != nil {
			got = nil
		}
		if (got == nil) != (tt.want == "") || got != nil && !bytes.Equal(got, testExtent(tt.want)) {
			t.Errorf("%s: %s gives %q, want %q", tt.name, tt.copies, got[:min(len(got), 1)], tt.want)
		} else if kept := filter(copies, func(c *extentCopy) bool { return got != nil && c.mayHoldData(got, nil) }); len(kept) != tt.kept {
			t.Errorf("%s: %d copies are kept, want %d", tt.name, len(kept), tt.kept)
		}
	}
}

// Goal: a node of an older version, which tells only about whole extents, votes by the same rules.
func TestVote_OlderNodes(t *testing.T) {
	older := func(letters string, state volume.PartState, sums volume.SumsState) *extentCopy {
		return &extentCopy{data: testExtent(letters), part: volume.Part{State: state, Checksums: sums}}
	}
	for name, wrong := range map[string]*extentCopy{
		"wrong checksums": older("x", volume.PartRead, volume.SumsWrong),
		"no checksums":    older("x", volume.PartRead, ""),
		"a short object":  older("x", volume.PartMissing, volume.SumsRight),
	} {
		if got, _ := vote([]*extentCopy{wrong, wrong, older("a", volume.PartRead, volume.SumsRight)}, true); !bytes.Equal(got, testExtent("a")) {
			t.Errorf("two copies with %s outvote the one that passes", name)
		}
	}
}
