package volume

import (
	"testing"
)

// TestGroups: supplementary groups count, and the class that fits first decides.
func TestGroups(t *testing.T) {
	w := newWorld(t)
	f := w.must(in(w.pub, Create, "f").as(alice).set(mode(0o604)))
	w.must(on(f, SetAttr).set(SetAttrs{GID: new(uint32(50))}))
	for _, c := range []struct {
		cred Cred
		want Errno
	}{
		{user(3000, 3000, 50), EACCES}, // group: ---, though others may
		{user(3000, 3000, 51), OK},     // others: r--
		{alice, OK},
		{root, OK},
	} {
		if r := w.ask(on(f, Read).read(0, 1).as(c.cred)); r.Err != c.want {
			t.Errorf("%+v: errno %d, want %d", c.cred, r.Err, c.want)
		}
	}
	// The owner reads and writes whatever the mode; ACCESS says what the mode says.
	w.must(on(f, SetAttr).set(mode(0)).as(alice))
	w.must(on(f, Write).data(0, []byte("x")).as(alice))
	if r := w.ask(on(f, Read).read(0, 1).as(alice)); r.Err != OK || string(r.Data) != "x" {
		t.Errorf("the owner's read: %+v", r)
	}
	ask := on(f, Access).as(alice)
	ask.Count = 0x3f
	if r := w.ask(ask); r.Access != 0 {
		t.Errorf("access %#x of a file with mode 0", r.Access)
	}
}

// TestAccess: RFC 1813 §3.3.4, bit by bit.
func TestAccess(t *testing.T) {
	w := newWorld(t)
	for _, c := range []struct {
		file Attr
		cred Cred
		want uint32
	}{
		{w.dir, alice, accessRead | accessLookup | accessModify | accessExtend | accessDelete},
		{w.dir, bob, accessRead | accessLookup},
		{w.priv, bob, 0},
		{w.file, alice, accessRead | accessModify | accessExtend},
		{w.file, root, accessRead | accessModify | accessExtend}, // nobody may execute it
		{w.exec, root, accessRead | accessModify | accessExtend | accessExecute},
		{w.exec, bob, accessExecute},
		{w.link, bob, accessRead | accessModify | accessExtend | accessExecute},
	} {
		op := on(c.file, Access).as(c.cred)
		op.Count = 0x3f
		if r := w.ask(op); r.Access != c.want {
			t.Errorf("file %d by %d: %#x, want %#x", c.file.File, c.cred.UID, r.Access, c.want)
		}
		op.Count = accessRead
		if r := w.ask(op); r.Access != c.want&accessRead {
			t.Errorf("file %d: bits that were not asked for: %#x", c.file.File, r.Access)
		}
	}
}

// TestSetID: who keeps and who loses set-user-id and set-group-id.
func TestSetID(t *testing.T) {
	for _, c := range []struct {
		name string
		op   func(w *world) Op
		want uint32
	}{
		{"write by another", func(w *world) Op { return on(w.suid, Write).data(0, []byte("x")).as(bob) }, 0o777},
		{"write by the owner", func(w *world) Op { return on(w.suid, Write).data(0, []byte("x")).as(alice) }, 0o777},
		{"write by root", func(w *world) Op { return on(w.suid, Write).data(0, []byte("x")) }, 0o6777},
		{"write by another, without group execute", func(w *world) Op {
			w.must(on(w.suid, SetAttr).set(mode(0o2666)))
			return on(w.suid, Write).data(0, []byte("x")).as(bob)
		}, 0o666},
		{"write by a member, without group execute", func(w *world) Op {
			w.must(on(w.suid, SetAttr).set(mode(0o2666)))
			return on(w.suid, Write).data(0, []byte("x")).as(alice)
		}, 0o2666},
		{"write of nothing", func(w *world) Op { return on(w.suid, Write).as(bob) }, 0o6777},
		{"truncate by another", func(w *world) Op { return on(w.suid, SetAttr).set(SetAttrs{Size: new(uint64(0))}).as(bob) }, 0o777},
		{"chgrp by the owner", func(w *world) Op { return on(w.suid, SetAttr).set(SetAttrs{GID: new(uint32(50))}).as(alice) }, 0o777},
		{"chown by root", func(w *world) Op { return on(w.suid, SetAttr).set(SetAttrs{UID: new(uint32(5))}) }, 0o777},
		{"chmod by a member", func(w *world) Op { return on(w.suid, SetAttr).set(mode(0o6755)).as(alice) }, 0o6755},
		{"chmod by one outside the group", func(w *world) Op {
			w.must(on(w.suid, SetAttr).set(SetAttrs{GID: new(uint32(99))}))
			return on(w.suid, SetAttr).set(mode(0o6755)).as(alice)
		}, 0o4755},
		{"chmod of a link", func(w *world) Op { return on(w.link, SetAttr).set(mode(0o600)).as(alice) }, 0o777},
	} {
		w := newWorld(t)
		if a := w.must(c.op(w)); a.Mode != c.want {
			t.Errorf("%s: mode %#o, want %#o", c.name, a.Mode, c.want)
		}
	}
}

// TestInherit: what is made in a set-group-id directory gets its group; directories the bit, too.
func TestInherit(t *testing.T) {
	w := newWorld(t)
	d := w.must(in(w.setgid, MkDir, "d").as(alice).set(mode(0o6755)))
	if d.GID != 77 || d.Mode != 0o2755 || d.UID != 1000 {
		t.Errorf("directory: group %d mode %#o", d.GID, d.Mode)
	}
	f := w.must(in(w.setgid, Create, "f").as(alice).set(mode(0o2755)))
	if f.GID != 77 || f.Mode != 0o755 {
		t.Errorf("file: group %d mode %#o; alice is not in group 77", f.GID, f.Mode)
	}
	if f := w.must(in(w.setgid, Create, "g").set(mode(0o2755))); f.Mode != 0o2755 {
		t.Errorf("root's file: mode %#o", f.Mode)
	}
	if d := w.must(in(w.pub, MkDir, "e").as(alice).set(mode(0o7755))); d.GID != 1000 || d.Mode != 0o1755 {
		t.Errorf("elsewhere: group %d mode %#o", d.GID, d.Mode)
	}
	// Only root gives a new file to others; others' wish is left aside.
	set := SetAttrs{UID: new(uint32(5)), GID: new(uint32(6)), Mode: new(uint32(0o644))}
	if f := w.must(in(w.pub, Create, "h").set(set)); f.UID != 5 || f.GID != 6 {
		t.Errorf("root: %d:%d", f.UID, f.GID)
	}
	if f := w.must(in(w.pub, Create, "i").as(alice).set(set)); f.UID != 1000 || f.GID != 1000 {
		t.Errorf("alice: %d:%d", f.UID, f.GID)
	}
}
