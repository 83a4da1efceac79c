package verify

import "slices"

// This file maintains the findings. A verification inherits the unrepaired ones of the last. Such a finding
// ends only when its range has been compared again with the replicas that it names, or no longer exists.

func (f *Finding) isOfTable() bool { return f.What == FoundTable && f.Path == "" }

func (f *Finding) place() place { return place{f.File, f.Offset} }

func (f *Finding) namesAny(nodes []string) bool {
	return slices.ContainsFunc(nodes, func(node string) bool { return slices.Contains(f.Nodes, node) })
}

// unlisted counts the unrepaired findings beyond maxFindings. Their ranges are unknown, so an earlier count
// stands until a verification is complete.
func (p *progress) unlisted() int { return max(p.More, p.EarlierMore) }

// inherit takes over the unrepaired findings of the last verification.
func (p *progress) inherit(last *progress) {
	p.Findings = slices.DeleteFunc(slices.Clone(last.Findings), func(f Finding) bool { return f.Repaired })
	p.EarlierMore = last.unlisted()
	p.reopenFindings()
}

// reopenFindings marks the unrepaired findings that are about to be compared again. It drops those of
// damaged files and bad blocks, which the nodes keep reporting until they are repaired.
func (p *progress) reopenFindings() {
	for i, f := range p.Findings {
		if !f.Repaired && (f.What == FoundFile || f.isOfTable() || p.Range.has(f.place())) {
			p.Findings[i].Earlier = true
		}
	}
	p.Findings = slices.DeleteFunc(p.Findings, func(f Finding) bool { return f.Earlier && (f.What == FoundFile || f.BadBlocks) })
}

// keep adds a finding. It replaces one for the same range, unless that is about damage on a replica which
// has not taken part.
func (p *pass) keep(f Finding) {
	absent := p.vf.names(p.absent)
	for i, old := range p.Findings {
		if old.place() != f.place() || old.Path != f.Path {
			continue
		}
		// Rewritten checksums are reported before the data is compared.
		onlyChecksums := f.Repaired && f.What == FoundChecksums && old.What != FoundChecksums
		if old.Repaired || !old.namesAny(absent) && !onlyChecksums {
			p.Findings[i] = f
			return
		}
		if !f.Repaired && !slices.ContainsFunc(f.Nodes, func(node string) bool { return !slices.Contains(old.Nodes, node) }) {
			p.Findings[i].Earlier = false // it is confirmed, and names all of those nodes
			return
		}
	}
	if len(p.Findings) < maxFindings {
		p.Findings = append(p.Findings, f)
	} else if !f.Repaired {
		p.More++
	}
}

// endFindings drops the earlier findings that the verification has passed without finding them again.
// members have taken part in the last step, and finished says that no step remains.
func (p *pass) endFindings(members []uint64, finished bool) {
	var missed []string
	if p.Gap != nil {
		missed = p.vf.names(p.Gap.Nodes)
	} else if finished {
		p.EarlierMore = 0
	}
	present := p.vf.names(members)
	p.Findings = slices.DeleteFunc(p.Findings, func(f Finding) bool {
		passed := !p.Table && (finished || f.isOfTable() || f.place().before(p.position()))
		return f.Earlier && passed && f.canBeRefuted(present, missed)
	})
}

// canBeRefuted reports whether equal copies end a finding although some nodes have missed the comparison.
// That takes all the damaged replicas and a good one.
func (f *Finding) canBeRefuted(present, missed []string) bool {
	isGood := func(node string) bool { return !slices.Contains(f.Nodes, node) && !slices.Contains(missed, node) }
	return len(missed) == 0 || !f.namesAny(missed) && slices.ContainsFunc(present, isGood)
}
