package wal

// This file keeps the exported names of earlier releases.

// Deprecated: Use WriteInline.
func (l *Log) Lend() { l.WriteInline() }

// Deprecated: Use IndirectEntry.
type Brief = IndirectEntry
