package datahash

import (
	"bytes"
	"testing"

	"golang.org/x/sys/cpu"
)

// Goal: the switch reaches the library. If a new version renames its variable, go:linkname silently
// defines another one, which is false from the start.
func TestAVX512_Disabled(t *testing.T) {
	if usesAVX512 || cpu.X86.HasAVX512F && !wouldUseAVX512 {
		t.Errorf("the CPU has AVX-512: %t; the library chose it: %t; it is in use: %t", cpu.X86.HasAVX512F, wouldUseAVX512, usesAVX512)
	}
}

// Goal: the switch changes no stored checksum.
func TestAVX512_SameResult(t *testing.T) {
	block := bytes.Repeat([]byte("0123456789abcdef"), 256)
	without := XXH3(block)
	usesAVX512 = wouldUseAVX512
	defer disableAVX512()
	if with := XXH3(block); with != without {
		t.Errorf("the hash is %x with AVX-512, and %x without", with, without)
	}
}
