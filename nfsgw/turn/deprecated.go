package turn

// This file keeps the exported names of earlier releases.

// Deprecated: Use BeginInline.
func (t *Turn) Risk() (began uint64) { return t.BeginInline() }

// Deprecated: Use EndInline.
func (t *Turn) Keep(began uint64) bool { return t.EndInline(began) }
