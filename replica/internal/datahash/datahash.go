// Package datahash computes the XXH3 of blocks and log records.
//
// It must never change its results, because they are stored. Floor 0.
package datahash

import "github.com/zeebo/xxh3"

// XXH3 returns the 64-bit XXH3 of data, without a seed.
func XXH3(data []byte) uint64 { return xxh3.Hash(data) }
