package nfsgw

// This file keeps the exported names of earlier releases.

// Deprecated: Use Stats.
func (s *Server) Figures() Figures { return s.Stats() }

// Deprecated: Use Stats.
type Figures = Stats

// Deprecated: Use FileStats.
type FileFigures = FileStats

// Deprecated: Use ProcedureStats.
type ProcedureFigures = ProcedureStats
