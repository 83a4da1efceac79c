package mirror

import (
	"math/rand/v2"
	"os"
	"path"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/takeover"
	"trinas/agent/pve"
	"trinas/replica/volume"
	"trinas/test/need"
	"trinas/test/seeds"
)

const lifeSteps = 500

var lifeGuests = []int{100, 101, 102}

// life is one run. Its site is the office.
type life struct {
	*lifeSite
	far     *lifeSite
	random  *rand.Rand
	counter int // for names and labels

	stopRounds func()

	before moment          // the start of this step
	guest  pve.GuestConfig // of this step; it has no Text if it does not exist

	points map[int][]knownPoint
	usual  map[int]moment // what a restore without --at must return, if the model knows
}

type knownPoint struct {
	id string
	moment
}

var lifeActions = []struct {
	name   string
	weight int
	step   func(*life) bool
}{
	{"work", 10, (*life).work}, {"add a disk", 8, (*life).addDisk}, {"borrow a disk", 1, (*life).borrow},
	{"attach or detach", 6, onDisk((*life).toggle)}, {"remove a disk", 10, onDisk((*life).removeDisk)},
	{"move a disk", 5, onDisk((*life).moveDisk)}, {"reassign", 6, onDisk((*life).reassign)}, {"resize", 2, onDisk((*life).resize)},
	{"tag", 5, onDisk((*life).tag)}, {"snapshot", 4, (*life).snapshot}, {"template", 3, (*life).makeTemplate},
	{"destroy", 6, (*life).destroyGuest}, {"point", 12, (*life).takePoint}, {"restore", 14, (*life).restoreAny},
	{"take over", 1, (*life).takeOver}, {"change the modes", 2, (*life).changeModes},
	{"overwrite from a backup", 3, (*life).restoreBackup}, {"roll back", 6, (*life).rollBack},
}

// Goal: whatever happens to a guest, a restore that succeeds returns the configuration and the bytes of its moment.
// No other disk is lost or changed, a refusal changes nothing, and the flags that it advises work. In the end, all
// space is free again. Method: random steps of Proxmox and of the admin. LIFE_LOG=1 prints them.
func TestSim_GuestLives(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	seeds.Each(t, 1, 3, func(t *testing.T, seed uint64) {
		defer runtime.GC() // a group's sync.Pool keeps its whole cluster alive for two collections
		simulateAlone(t, layout{seed: seed, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
			l := &life{lifeSite: newLifeSite(w.office, seed), far: newLifeSite(w.far, seed/4+2), random: rand.New(rand.NewPCG(seed, 89)),
				points: map[int][]knownPoint{}, usual: map[int]moment{}}
			l.stopRounds = l.runRounds()
			defer func() { l.stopRounds() }()
			l.allocate(persistentVolume, "")
			l.setLabel(persistentVolume, "pvc.0")
			w.far.mirror(w.office, control.OfferRequest{}, "last=2")
			for done := 0; done < lifeSteps; {
				time.Sleep(time.Duration(l.random.Int64N(int64(time.Second))))
				for l.before = l.now(); !l.step(); {
				}
				done++
			}
			l.checkSpaceReturns([]func(){l.emptyTrash, l.letDaysPass}[seed%2])
		})
	})
}

func (l *life) step() bool {
	vmid := oneOf(l, lifeGuests...)
	l.guest = l.before.configs[vmid]
	l.guest.VMID = vmid
	a := oneOf(l, lifeActions...)
	if l.guest.Text == nil {
		a.name, a.step = "create or restore", oneOf(l, (*life).create, (*life).fullClone, (*life).restoreAny)
	}
	if l.random.IntN(14) >= a.weight || !a.step(l) {
		return false
	}
	if os.Getenv("LIFE_LOG") != "" {
		l.t.Logf("%d %s: %s", vmid, a.name, l.now().describe(vmid))
	}
	return true
}

func (m moment) describe(vmid int) string {
	text := strings.ReplaceAll(string(m.configs[vmid].Text), "\n", "; ")
	return regexp.MustCompile(`(vms|bulk):[^;,]*`).ReplaceAllStringFunc(text, func(source string) string { return source + "=" + m.disks[plainSource(source)] })
}

func (l *life) id() string { return strconv.Itoa(l.guest.VMID) }

// remember adds a point. It deletes the oldest, so that no disk gets too many layers.
func (l *life) remember(id string, m moment) {
	points := append(l.points[l.guest.VMID], knownPoint{id, m})
	if len(points) > 6 {
		_, _ = l.service().Protect.DeletePoints(l.t.Context(), "", l.id(), points[0].id) // a full volume may have deleted it
		if reflect.DeepEqual(points[0].moment, l.usual[l.guest.VMID]) {
			delete(l.usual, l.guest.VMID)
		}
		points = points[1:]
	}
	l.points[l.guest.VMID] = points
}

func (l *life) takePoint() bool {
	if !slices.ContainsFunc(l.before.attached(l.guest.VMID), func(d pve.ConfigDisk) bool { return !d.Excluded }) {
		return false
	}
	if l.random.IntN(20) == 0 {
		l.remember(l.awaitScheduledPoint(), l.before)
	} else {
		p, err := l.service().Protect.CreatePoint(l.t.Context(), control.CreatePointRequest{Guest: l.id()})
		l.must(err)
		l.remember(p.ID, l.before)
	}
	l.usual[l.guest.VMID] = l.before
	return true
}

// awaitScheduledPoint gives the guest a schedule until that has taken a point.
func (l *life) awaitScheduledPoint() (id string) {
	ctx, began, disks := l.t.Context(), time.Now(), l.before.attached(l.guest.VMID)
	in := disks[slices.IndexFunc(disks, func(d pve.ConfigDisk) bool { return !d.Excluded })].Storage
	l.must(l.service().Protect.Protect(ctx, in, control.ProtectRequest{Guest: l.id(), Keep: "last=20", EverySec: 60}))
	for ; id == ""; time.Sleep(2 * time.Second) {
		all, err := l.service().Protect.Protection(ctx, in, l.id(), true)
		if l.must(err); time.Since(began) > 3*time.Minute {
			l.t.Fatalf("guest %s gets no point: %+v", l.id(), all)
		}
		for _, g := range all.Volumes[0].Guests {
			if at := slices.IndexFunc(g.Points, func(p control.Point) bool { return p.Time.After(began) }); at >= 0 {
				id = g.Points[at].ID
			}
		}
	}
	l.must(l.service().Protect.Protect(ctx, in, control.ProtectRequest{Guest: l.id(), Inherit: true}))
	time.Sleep(time.Second) // a round may still be running
	return id
}

// trouble sometimes takes the hard disks away from a site, or fills them, until end is called.
func (l *life) trouble(s *lifeSite, oneIn int) (what string, end func()) {
	bulk, ctx := s.volumes["bulk"], l.t.Context()
	switch l.random.IntN(oneIn) {
	case 0:
		mount := s.UnmountPool(1, "hdd")
		time.Sleep(3 * time.Second)
		return "down", func() { mount(); s.attr(bulk, "images") }
	case 1:
		if s == l.far {
			break
		}
		for _, v := range s.volumes {
			s.must(s.service().Protect.Protect(ctx, v.Name, control.ProtectRequest{WhenFull: "pause"}))
		}
		filler := s.run(bulk, s.attr(bulk, ""), volume.Op{Kind: volume.Create, Name: "filler"}).Obj.After
		for i := range uint64(4) {
			s.run(bulk, filler, volume.Op{Kind: volume.Write, Offset: i * mib, Data: noise(i, mib)})
		}
		s.must(s.Node(1).SetQuota(ctx, "bulk", 4*mib, true))
		return "full", func() {
			s.must(s.Node(1).SetQuota(ctx, "bulk", 0, true))
			s.must(bulk.Remove(ctx, "filler"))
			clear(l.usual) // the trash may be gone
		}
	}
	return "", func() {}
}

var (
	allowFlag = regexp.MustCompile(`--allow '([^']*)'`)
	// finalRefusal matches the refusals that no flag can overcome.
	finalRefusal = regexp.MustCompile(`none of its disks can be restored`)
)

// command runs trinas restore, and repeats it with the flags that its refusals advise. Each flag must end its refusal.
func (s *lifeSite) command(req *control.RestoreRequest) (done control.Restored, err error) {
	for allowed := []string(nil); ; {
		asked := *req
		if done, err = takeover.PlanRestore(s.t.Context(), s, s.proxmox, &asked); err == nil {
			asked.Volume, asked.From = done.Volume, done.From
			done, err = takeover.RestoreGuest(s.t.Context(), s, s.proxmox, asked, done, allowed)
		}
		switch advises := func(flag string) bool { return err != nil && strings.Contains(err.Error(), flag) }; {
		case advises("add --replace") && !req.Replace:
			req.Replace = true
		case advises("add --partial") && !req.Partial:
			req.Partial = true
		case advises("--allow") && allowed == nil:
			for _, m := range allowFlag.FindAllStringSubmatch(err.Error(), -1) {
				disks := pve.GuestConfig{Text: []byte(withDirectories(m[1]))}.Disks()
				if !strings.HasPrefix(m[1], "lxc.") && (len(disks) == 0 || strconv.Itoa(ownerOf(disks[0].Source)) == req.Guest) {
					s.t.Fatalf("a harmless line needs a confirmation: %v", err)
				}
				allowed = append(allowed, m[1])
			}
		case advises("with --as NUMBER") && req.As == "":
			req.As = "900"
		case advises("add --"):
			s.t.Fatalf("the advice has not helped %+v: %v", *req, err)
		default:
			s.noteLeftSnapshots(done.Notes)
			return done, err
		}
	}
}

// restoreAny restores a point or the usual source, in place or as a copy. It may undo that.
func (l *life) restoreAny() bool {
	vmid := l.guest.VMID
	req := control.RestoreRequest{Guest: l.id(), As: oneOf(l, "", "", "", "900")}
	want, known := l.usual[vmid]
	if points := l.points[vmid]; len(points) > 0 && (!known || l.random.IntN(2) == 0) {
		p := oneOf(l, points...)
		req.From, want = p.id, p.moment
	} else if !known {
		return false
	}
	before := l.before
	switch done := l.restoreTo(req, want); {
	case l.random.IntN(3) > 0:
	case strings.Contains(strings.Join(done.Notes, " "), "--shared-disks includes it"):
		l.includeSharedDisks(done, want)
	case done.Undo != "":
		l.before = l.now()
		l.restoreTo(control.RestoreRequest{Guest: l.id(), From: done.Undo, Replace: done.ReplacesOther}, before)
	}
	return true
}

// includeSharedDisks repeats a restore as its notes advise.
func (l *life) includeSharedDisks(first control.Restored, want moment) {
	vmid, before := l.guest.VMID, l.now()
	req := control.RestoreRequest{Guest: l.id(), From: first.From, SharedDisks: true}
	if !slices.ContainsFunc(l.points[vmid], func(p knownPoint) bool { return p.id == req.From }) {
		return
	}
	done, err := l.command(&req)
	l.must(err)
	c := restoreCheck{l.lifeSite, vmid, req, done, "", want, before, l.now()}
	for _, d := range want.attached(vmid) {
		wasSpared := strings.Contains(strings.Join(first.Notes, " "), d.Key+" ("+l.listed(d.Source)+") is not rolled back")
		if wasSpared && len(done.Missing) == 0 && c.after.at(vmid, d.Key) != want.at(vmid, d.Key) {
			c.fail("--shared-disks has not restored %s", d.Key)
		}
	}
	// The other guests get their disks back.
	_, err = l.command(&control.RestoreRequest{Guest: l.id(), From: done.Undo, SharedDisks: true})
	l.must(err)
	c.after = l.now()
	for source, had := range before.disks {
		if c.after.disks[source] != had {
			c.fail("after the undo, %s has %q, want %q", source, c.after.disks[source], had)
		}
	}
	for source := range c.after.disks {
		if before.disks[source] == "" && ownerOf(source) != vmid {
			l.free(source)
		}
	}
	clear(l.usual)
}

func (l *life) restoreTo(req control.RestoreRequest, want moment) control.Restored {
	trouble, end := "", func() {}
	if req.From != "" { // which point is the newest cannot be known without all volumes
		trouble, end = l.trouble(l.lifeSite, 30)
	}
	done, err := l.command(&req)
	end()
	c := restoreCheck{l.lifeSite, l.guest.VMID, req, done, trouble, want, l.before, l.now()}
	switch {
	case err != nil:
		c.refused(err)
		return control.Restored{}
	case req.As != "":
		c.succeeded()
		l.destroy(c.after, 900)
		return control.Restored{}
	}
	c.succeeded()
	if delete(l.usual, c.vmid); trouble == "down" { // its undo point lacks the disks that were away
		return control.Restored{}
	}
	if done.Undo != "" {
		l.remember(done.Undo, l.before)
	}
	return done
}

// takeOver waits for a copy, and runs the guest at the far site for a moment.
func (l *life) takeOver() bool {
	vmid, ctx, disks := l.guest.VMID, l.t.Context(), l.before.attached(l.guest.VMID)
	if !slices.ContainsFunc(disks, func(d pve.ConfigDisk) bool { return d.Storage == "vms" && !d.Excluded }) {
		return false
	}
	l.far.awaitCopies(l.id())
	req, before := control.RestoreRequest{Mirror: "office", Guest: l.id(), Takeover: true}, l.far.now()
	trouble, end := l.trouble(l.far, 4)
	done, err := l.far.command(&req)
	end()
	c := restoreCheck{l.far, vmid, req, done, trouble, l.before, before, l.far.now()}
	if err != nil {
		c.refused(err)
		return true
	}
	c.succeeded()
	l.far.destroy(c.after, vmid)
	_, err = l.far.service().UndoTakeover(ctx, "office", nil)
	l.must(err)
	time.Sleep(5 * time.Second)
	_, _ = l.service().UndoTakeover(ctx, l.pair().id, nil) // it may not have heard of it
	return true
}

func (l *life) emptyTrash() {
	for _, name := range []string{"vms", "bulk"} {
		_, err := l.service().Protect.EmptyTrash(l.t.Context(), name, "")
		l.must(err)
	}
}

// letDaysPass restarts the node with snapshots that are eight days older.
func (l *life) letDaysPass() {
	for _, name := range []string{"vms", "bulk"} { // without a schedule, its points would stay
		l.must(l.service().Protect.Protect(l.t.Context(), name, control.ProtectRequest{Keep: "last=1", EverySec: 3600}))
	}
	l.must(l.service().Protect.Protect(l.t.Context(), "vms", control.ProtectRequest{Guest: "9999", Off: true}))
	time.Sleep(2 * time.Minute)                                            // until the node has saved the ages
	_, _ = l.service().Protect.DeletePoints(l.t.Context(), "", "9999", "") // it may have got one
	l.stopRounds()
	l.stops[0]()
	l.Close()
	l.AgeSnapshots(1, 8*24*time.Hour)
	l.Start(1)
	l.startService(1)
	l.Primary(l.vol)
	l.openVolumes()
	l.stopRounds = l.runRounds()
	time.Sleep(time.Minute)
}

// checkSpaceReturns destroys all guests. No snapshot and no disk may be left after expire.
func (l *life) checkSpaceReturns(expire func()) {
	ctx := l.t.Context()
	l.must(l.service().RevokeOffer(ctx, l.pair().id))
	for _, vmid := range lifeGuests {
		l.destroy(l.now(), vmid)
	}
	expire()
	time.Sleep(time.Minute)
	for _, v := range l.volumes {
		left, err := v.Snapshots(ctx, "")
		if l.must(err); len(left) > 0 {
			l.t.Errorf("volume %s still has %d snapshots, such as %s of %s", v.Name, len(left), left[0].Name, left[0].Path)
		}
		// Records are removed an hour later.
		want := l.attr(v, "images/9999/"+path.Base(persistentVolume)).UsedBytes
		for _, dir := range []string{".trinas-guests", ".trinas-points"} {
			files, err := v.List(ctx, dir)
			l.must(err)
			for _, f := range files {
				if f.Type == volume.Regular && !strings.HasPrefix(f.Name, "kept-") && !strings.HasPrefix(f.Name, "restore-") {
					want += f.UsedBytes
				}
			}
		}
		if space, err := v.Space(ctx); err != nil || space.TotalBytes-space.FreeBytes > want {
			l.t.Errorf("volume %s uses %d bytes, want %d (%v)", v.Name, space.TotalBytes-space.FreeBytes, want, err)
		}
	}
}
