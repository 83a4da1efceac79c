package volume

import "fmt"

// check verifies that names and files agree: each file's link count is right, and each directory is below the
// root.
func (t *table) check() error {
	links := make(map[FileID]uint32, len(t.inodes))
	for in := t.first; in != nil; in = in.next {
		if in.typ != Directory {
			continue
		}
		links[in.id] += 2
		if in.id == RootID {
			if in.dir.parent != RootID {
				return fmt.Errorf("the root directory is not its own parent")
			}
		}
		for _, e := range in.dir.entries {
			child := t.inodes[e.file]
			if child == nil || child.id == RootID {
				return fmt.Errorf("directory %d: %q is file %d, which is invalid", in.id, e.name, e.file)
			}
			if child.typ != Directory {
				links[child.id]++
				continue
			}
			if child.dir.parent != in.id {
				return fmt.Errorf("directory %d is in %d, not in its parent %d", child.id, in.id, child.dir.parent)
			}
			links[in.id]++
		}
	}
	if root := t.inodes[RootID]; root == nil || root.typ != Directory {
		return fmt.Errorf("there is no root directory")
	}
	for in := t.first; in != nil; in = in.next {
		if in.nlink != links[in.id] {
			return fmt.Errorf("file %d has %d links, not %d", in.id, links[in.id], in.nlink)
		}
	}
	return t.checkDepth()
}

// checkDepth verifies that every directory is reachable from the root, so that no walk towards the root has a
// cycle.
func (t *table) checkDepth() error {
	reached := map[FileID]bool{RootID: true}
	for todo := []*inode{t.inodes[RootID]}; len(todo) > 0; {
		dir := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		for _, e := range dir.dir.entries {
			if child := t.inodes[e.file]; child.typ == Directory {
				if reached[child.id] {
					return fmt.Errorf("directory %d has two names", child.id)
				}
				reached[child.id] = true
				todo = append(todo, child)
			}
		}
	}
	for in := t.first; in != nil; in = in.next {
		if in.typ == Directory && !reached[in.id] {
			return fmt.Errorf("directory %d has no name", in.id)
		}
	}
	return nil
}
