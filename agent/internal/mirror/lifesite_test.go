package mirror

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

// This file is how TestSim_GuestLives sees a site. It goes by configurations and bytes, as Proxmox does.

// lifeSite has the volumes and storages vms and bulk. It is also the commands' takeover.Client.
type lifeSite struct {
	*site
	volumes map[string]store.Volume
	isBlock map[string]bool // by storage
	// left has the snapshots that no configuration has, and whose deletion a restore has advised.
	left map[leftSnapshot]bool
}

func newLifeSite(s *site, modes uint64) *lifeSite {
	s.AddPool(1, "hdd")
	_, err := s.Node(1).CreateVolumeIn(s.t.Context(), "bulk", 0, "hdd")
	s.must(err)
	s.must(s.Node(1).SetTrash(s.t.Context(), "bulk", s.Node(1).TrashTime(s.vol)))
	l := &lifeSite{site: s, volumes: map[string]store.Volume{}, left: map[leftSnapshot]bool{}}
	l.setModes(modes)
	l.openVolumes()
	return l
}

// setModes adds the storages. Each of the two lowest bits gives one of them block names.
func (s *lifeSite) setModes(bits uint64) {
	s.isBlock = map[string]bool{"vms": bits&1 != 0, "bulk": bits&2 != 0}
	option := map[bool]string{true: "\ttrinas-mode block\n"}
	s.writeProxmox("storage.cfg", "trinas: vms\n"+option[s.isBlock["vms"]]+"\ntrinas: bulk\n"+option[s.isBlock["bulk"]])
}

// The model itself uses directory names. It translates them, without pve.Layout, when it reads or writes a
// configuration.
var (
	rawByDirectory = regexp.MustCompile(`(vms|bulk):(\d+)/((?:vm|base)-(\d+)-[\w.-]+)\.raw`)
	rawByBlockName = regexp.MustCompile(`(vms|bulk):((?:vm|base)-(\d+)-[\w.-]+)`)
)

func withDirectories(text string) string {
	return rawByBlockName.ReplaceAllString(text, "$1:$3/$2.raw")
}

// listed returns a text with the volume IDs that the storages list.
func (s *lifeSite) listed(text string) string {
	return rawByDirectory.ReplaceAllStringFunc(withDirectories(text), func(id string) string {
		if m := rawByDirectory.FindStringSubmatch(id); s.isBlock[m[1]] && m[2] == m[4] {
			return m[1] + ":" + m[3]
		}
		return id
	})
}

func (s *lifeSite) writeGuest(c pve.GuestConfig) {
	c.Text = []byte(s.listed(string(c.Text)))
	s.must(s.proxmox.WriteGuest(c))
}

func (s *lifeSite) openVolumes() {
	for _, v := range store.NewClient(s.Node(1), "proxmox").Volumes() {
		s.volumes[v.Name] = v
	}
}

// runRounds does the scheduled work for restore points, until stop is called.
func (s *lifeSite) runRounds() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var rounds sync.WaitGroup
	rounds.Go(func() { s.service().Protect.Run(ctx) })
	return func() { cancel(); rounds.Wait() }
}

func (s *lifeSite) Status(context.Context) (control.Status, error) {
	return control.Status{Status: new(s.Node(1).Known())}, nil
}

func (s *lifeSite) Mirrors(ctx context.Context) (control.Mirrors, error) {
	return s.service().Mirrors(ctx)
}

func (s *lifeSite) Restore(ctx context.Context, req control.RestoreRequest) (done control.Restored, err error) {
	if req.Mirror == "" {
		done, err = s.service().Protect.Restore(ctx, req)
	} else {
		done, err = s.service().RestoreCopy(ctx, req)
	}
	if err != nil && !errors.Is(err, control.ErrPartlyRestored) {
		err = &control.Error{Text: err.Error()}
	}
	return done, err
}

// locate returns the place of a volume ID.
func (s *lifeSite) locate(source string) (store.Volume, string) {
	storage, volname, _ := strings.Cut(source, ":")
	file, _ := pve.Layout{}.Path(volname)
	return s.volumes[storage], file
}

// plainSource removes the base from the volume ID of a linked clone.
func plainSource(source string) string {
	storage, volname, _ := strings.Cut(source, ":")
	return storage + ":" + path.Base(path.Dir(volname)) + "/" + path.Base(volname)
}

func ownerOf(source string) int {
	_, volname, _ := strings.Cut(plainSource(source), ":")
	vmid, _ := strconv.Atoi(path.Dir(volname))
	return vmid
}

func (s *lifeSite) attr(v store.Volume, file string) volume.Attr {
	attr, err := v.Find(s.t.Context(), file)
	s.must(err)
	return attr
}

func (s *lifeSite) run(v store.Volume, f volume.Attr, op volume.Op) volume.Result {
	op.File, op.Gen = f.File, f.Gen
	res, err := v.Do(s.t.Context(), op)
	s.must(err)
	return res
}

func (s *lifeSite) dirOf(source string) volume.Attr {
	v, file := s.locate(source)
	s.must(s.Node(1).MakeDirectories(s.t.Context(), v.Name, []string{path.Dir(file)}))
	return s.attr(v, path.Dir(file))
}

// A disk has a label at labelOffset, "DISK.VERSION". A qcow2 image has a header before it.
const labelOffset, backingOffset = 512, 128

func (s *lifeSite) allocate(source, backing string) {
	v, file := s.locate(source)
	f := s.run(v, s.dirOf(source), volume.Op{Kind: volume.Create, How: volume.Guarded, Name: path.Base(file)}).Obj.After
	head, be := make([]byte, 4096), binary.BigEndian
	if path.Ext(file) == ".qcow2" {
		be.PutUint64(head, qcow2Magic<<32|2)
		be.PutUint32(head[20:], 16)
	}
	if backing != "" {
		be.PutUint64(head[8:], backingOffset)
		be.PutUint32(head[backingSizeAt:], uint32(copy(head[backingOffset:], backing)))
		be.PutUint64(head[72:], backingFormatExt<<32|uint64(copy(head[80:], "qcow2")))
	}
	s.run(v, f, volume.Op{Kind: volume.Write, Data: head})
}

func (s *lifeSite) setLabel(source, label string) {
	v, file := s.locate(source)
	s.run(v, s.attr(v, file), volume.Op{Kind: volume.Write, Offset: labelOffset, Data: append([]byte(label), 0)})
}

// content returns all that a guest can see of a file: its label, its size, and the same of its backing file.
func (s *lifeSite) content(v store.Volume, file string) string {
	f := s.attr(v, file)
	if f.File == 0 {
		return "missing"
	}
	head := s.run(v, f, volume.Op{Kind: volume.Read, Count: 1024}).Data
	label, _, _ := bytes.Cut(head[labelOffset:], []byte{0})
	text := fmt.Sprintf("%s/%d", label, f.SizeBytes)
	if b, _ := parseQcow2(head); b.name != "" {
		text += " on " + s.content(v, path.Join(path.Dir(file), b.name))
	}
	return text
}

// withBase returns the volume ID that the storage lists for a disk. That of a linked clone names its base.
func (s *lifeSite) withBase(source string) string {
	v, file := s.locate(source)
	head := s.run(v, s.attr(v, file), volume.Op{Kind: volume.Read, Count: 1024}).Data
	if b, _ := parseQcow2(head); strings.HasPrefix(b.name, "../") {
		return strings.Replace(source, ":", ":"+strings.TrimPrefix(b.name, "../")+"/", 1)
	}
	return source
}

func diskOf(content string) string { return content[:strings.IndexByte(content+".", '.')] }

// free removes a disk as the plugin does.
func (s *lifeSite) free(source string) {
	v, file := s.locate(source)
	s.service().Protect.BeforeRemoval(s.t.Context(), v.Name, file)
	s.must(s.Node(1).DeleteSnapshots(s.t.Context(), v.Name, file))
	s.must(v.Remove(s.t.Context(), file))
}

func (s *lifeSite) rename(from, to string) {
	v, file := s.locate(from)
	dir := s.dirOf(to)
	s.run(v, s.dirOf(from), volume.Op{Kind: volume.Rename, Name: path.Base(file), File2: dir.File, Gen2: dir.Gen, Name2: path.Base(to)})
}

// moment is a whole site at one time.
type moment struct {
	configs map[int]pve.GuestConfig
	disks   map[string]string // the content, by plainSource
	sources map[volumeFile]string
}

type volumeFile struct {
	volume string
	file   volume.FileID
}

func (s *lifeSite) now() (m moment) {
	var err error
	m.configs, err = s.proxmox.GuestConfigs(0)
	s.must(err)
	for vmid, c := range m.configs {
		c.Text = []byte(withDirectories(string(c.Text)))
		m.configs[vmid] = c
	}
	m.disks, m.sources = map[string]string{}, map[volumeFile]string{}
	for _, v := range s.volumes {
		dirs, err := v.List(s.t.Context(), "images")
		s.must(err)
		for _, dir := range dirs {
			files, err := v.List(s.t.Context(), "images/"+dir.Name)
			s.must(err)
			for _, f := range files {
				source := v.Name + ":" + dir.Name + "/" + f.Name
				m.disks[source], m.sources[volumeFile{v.Name, f.File}] = s.content(v, "images/"+dir.Name+"/"+f.Name), source
			}
		}
	}
	return m
}

func (m moment) attached(vmid int) []pve.ConfigDisk {
	return slices.DeleteFunc(m.configs[vmid].Disks(), pve.ConfigDisk.Unused)
}

// at returns the content of the disk that a guest has at a key, or "".
func (m moment) at(vmid int, key string) string {
	source, _, _ := strings.Cut(m.configs[vmid].Value(key), ",")
	return m.disks[plainSource(source)]
}

// names reports whether a guest's configuration has a disk, also in a snapshot or as a base.
func (m moment) names(vmid int, source string) bool {
	storage, volname, _ := strings.Cut(plainSource(source), ":")
	return slices.ContainsFunc(strings.Split(string(m.configs[vmid].Text), "\n"), func(line string) bool {
		return strings.Contains(line, " "+storage+":") && strings.Contains(line, volname)
	})
}

// isShared reports whether a disk is not only this guest's.
func (m moment) isShared(vmid int, source string) bool {
	for other := range m.configs {
		if other != vmid && m.names(other, source) {
			return true
		}
	}
	return ownerOf(source) != vmid
}

// freeName returns the lowest free name, as Proxmox's find_free_diskname does.
func (m moment) freeName(storage string, vmid int, ext string) string {
	for n := 0; ; n++ {
		stem := fmt.Sprintf("%s:%d/vm-%[2]d-disk-%d", storage, vmid, n)
		base := strings.Replace(stem, "/vm-", "/base-", 1)
		if m.disks[stem+".raw"]+m.disks[stem+".qcow2"]+m.disks[base+".raw"]+m.disks[base+".qcow2"] == "" {
			return stem + ext
		}
	}
}

// set changes one entry of a guest, and removes it if value is "".
func (s *lifeSite) set(c *pve.GuestConfig, key, value string) {
	next := c.Edited(func(k, v string) string {
		if k == key || k == "parent" {
			return ""
		}
		return v
	})
	if value != "" && strings.HasPrefix(key, "mp") {
		value += ",mp=/srv/" + key
	}
	if value != "" {
		next = next.With(key, value)
	}
	*c = next.WithSnapshotsOf(*c)
	s.writeGuest(*c)
}
