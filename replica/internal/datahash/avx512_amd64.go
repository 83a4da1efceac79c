package datahash

import _ "unsafe" // for go:linkname

// Xeons of the Skylake generation lower their clock for about a millisecond after an AVX-512
// multiplication. One hash per write thus slows the whole core, and with it the guests: small writes
// lost 14 % on such a CPU. AVX2 gives the same results. The library has no option for this.
//
//go:linkname usesAVX512 github.com/zeebo/xxh3.hasAVX512
var usesAVX512 bool

// wouldUseAVX512 is the library's own choice.
var wouldUseAVX512 = disableAVX512()

func disableAVX512() (was bool) {
	was, usesAVX512 = usesAVX512, false
	return was
}
