package points

import "fmt"

// firstArray is the number that Linux gives to the first array of another host. It counts down from there.
const firstArray = 127

// assembleArrays starts the arrays of Linux software RAID, also degraded ones, and examines them.
func (s *survey) assembleArrays(all []device) {
	for _, claimed := range groupBy(all, uuidOf) {
		// Version 0.90 of the superblock has no UUID of the member.
		sets := [][]device{claimed}
		if claimed[0].member != "" {
			sets = s.separateCopies(claimed, memberOf)
		}
		for _, members := range sets {
			s.assemble(members)
		}
	}
}

func (s *survey) assemble(members []device) {
	name := fmt.Sprintf("md%d", firstArray-s.arrays)
	s.arrays++
	if _, err := s.run(append([]string{"mdadm", "--assemble", "--run", "/dev/" + name}, pathsOf(members)...)...); err != nil {
		s.noneShown(members, fmt.Sprintf("its RAID array cannot be started: %v", err))
		return
	}
	for _, d := range members {
		s.noFiles(d.name, d.kind, "member of the RAID array "+name)
	}
	s.examine(members[0].inner("/dev/"+name, name))
}
