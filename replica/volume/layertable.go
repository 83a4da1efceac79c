package volume

import (
	"cmp"
	"iter"
	"slices"

	"trinas/replica/volume/internal/extent"
)

// addLayer puts a layer into the table.
func (t *table) addLayer(l *layer) {
	if t.layers == nil {
		t.layers = make(map[ObjectID]*layer)
	}
	t.layers[l.id] = l
	at, _ := t.layerAt(l.id)
	t.order = slices.Insert(t.order, at, l)
	l.link()
}

// link enters a layer in the list of the layer below it.
func (l *layer) link() {
	if l.below != nil {
		at, _ := slices.BinarySearchFunc(l.below.above, l.id, compareLayerID)
		l.below.above = slices.Insert(l.below.above, at, l)
	}
}

func compareLayerID(l *layer, id ObjectID) int { return cmp.Compare(l.id, id) }

// isVisible reports whether a file or a snapshot refers to the layer itself. Otherwise its blocks
// can be seen only through the layers above it.
func (l *layer) isVisible() bool { return l.users > len(l.above) }

// dropLayer removes a layer whose blocks were freed, or now belong to another one.
func (t *table) dropLayer(id ObjectID) {
	if l := t.layers[id]; l.below != nil {
		l.below.above = slices.DeleteFunc(l.below.above, func(other *layer) bool { return other == l })
	}
	delete(t.layers, id)
	at, _ := t.layerAt(id)
	t.order = slices.Delete(t.order, at, at+1)
	if len(t.order) == 0 {
		t.layers, t.order = nil, nil
	}
}

func (t *table) layerAt(id ObjectID) (at int, found bool) {
	return slices.BinarySearchFunc(t.order, id, compareLayerID)
}

// object returns an object's block map, or nil if the table has no such object.
func (t *table) object(id ObjectID) *extent.Map {
	if l := t.layers[id]; l != nil {
		return &l.ext
	}
	if in := t.inodes[id]; in != nil && in.typ == Regular && in.top == nil {
		return &in.ext
	}
	return nil
}

// row has the file and the layer with one ID. Either may be missing, and they need not belong together.
type row struct {
	id ObjectID
	in *inode
	l  *layer
}

// ext returns the block map of the row's object, or nil if it has none.
func (r row) ext() *extent.Map {
	switch {
	case r.l != nil:
		return &r.l.ext
	case r.in.typ == Regular && r.in.top == nil:
		return &r.in.ext
	}
	return nil
}

// rows returns all files and layers from an id on, by id.
func (t *table) rows(from ObjectID) iter.Seq[row] {
	return func(yield func(row) bool) {
		in := t.from(from)
		at, _ := t.layerAt(from)
		for in != nil || at < len(t.order) {
			var r row
			if at < len(t.order) && (in == nil || t.order[at].id <= in.id) {
				r.l = t.order[at]
				r.id = r.l.id
				at++
			}
			if in != nil && (r.l == nil || in.id == r.id) {
				r.in, r.id = in, in.id
				in = in.next
			}
			if !yield(r) {
				return
			}
		}
	}
}

// over returns a new, empty layer over another one, for a file to continue in.
func (t *table) over(id ObjectID, below *layer, index uint64) *layer {
	l := &layer{id: id, below: below, reach: wholeReach, shown: below.shown, moved: index}
	below.users++
	t.addLayer(l)
	return l
}

// show replaces the top of a file.
func (t *table) show(in *inode, l *layer) {
	t.hide(in)
	in.top, l.file = l, in
	l.users++
	in.shrinks++ // a read in progress starts again
}

// hide takes the top of a file away, if it has one.
func (t *table) hide(in *inode) {
	if in.top != nil {
		in.top.file = nil
		t.release(in.top)
		in.top = nil
	}
}

// release removes one user of a layer. Garbage collection removes a layer without users.
func (t *table) release(l *layer) {
	l.users--
	t.letGo++
}

// freeze returns a frozen layer with the file's current content. The file continues in a new layer with that
// ID, unless it has not changed since it got its present one.
func (t *table) freeze(in *inode, id ObjectID, index uint64) *layer {
	l := in.top
	switch {
	case l == nil:
		l = t.firstLayer(in)
	case l.below != nil && l.ext.Empty() && l.zeros.Empty() && l.reach == wholeReach:
		l.below.shown = l.shown // that count is outdated if cutBelow has truncated the layer
		return l.below
	}
	t.show(in, t.over(id, l, index))
	return l
}

// firstLayer moves the blocks of a file without layers into a new layer.
func (t *table) firstLayer(in *inode) *layer {
	l := &layer{id: in.id, ext: in.ext, reach: wholeReach, shown: in.ext.Blocks}
	in.ext = extent.Map{}
	t.addLayer(l)
	return l
}

// depth returns the number of layers from l down.
func (l *layer) depth() (n int) {
	for ; l != nil && n <= MaxLayers; l = l.below { // a table that is being decoded may have a cycle
		n++
	}
	return n
}
