package mirror

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Goal: linked clones share their template's data on the link and in the mirror. A guest arrives with
// its configuration, for this site's storage and bridge. One with a disk elsewhere is reported.
func TestMirror_Proxmox(t *testing.T) {
	simulate(t, layout{seed: 10, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
		office, far, ctx, base := w.office, w.far, w.t.Context(), "images/900/base-900-disk-0.raw"
		office.write(base, 0, noise(1, 8*mib))
		office.writeProxmox("nodes/node1/qemu-server/900.conf", "scsi0: office:900/base-900-disk-0.raw\ntemplate: 1\n")
		clones := []string{"100", "101", "102", "103", "104"}
		for _, id := range clones {
			office.find("images/" + id)
			office.must(office.Node(1).CloneImage(ctx, "vms", base, "", rawDisk(id, 0)))
			office.write(rawDisk(id, 0), 4096, []byte(id))
			office.writeProxmox("nodes/node1/qemu-server/"+id+".conf", "args: -fw_cfg x\nname: web\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nonboot: 1\n"+
				"scsi0: office:"+id+"/vm-"+id+"-disk-0.raw,size=8M\n\n[before]\nhookscript: local:snippets/x\n")
		}
		office.writeProxmox("firewall/100.fw", "[OPTIONS]\nenable: 1\n")
		office.write(rawDisk("200", 0), 0, []byte("half a guest"))
		office.writeProxmox("nodes/node1/qemu-server/200.conf", "scsi0: office:200/vm-200-disk-0.raw\nscsi1: local-lvm:vm-200-disk-1\n")
		w.expectTraffic("a template and five clones", 8*mib, 8*mib+256<<10, func() {
			far.mirror(office, control.OfferRequest{}, "last=2")
			far.awaitCopies(clones...)
		})
		if used := far.do(volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1}).Space; used.TotalBytes-used.FreeBytes > 9*mib {
			w.t.Errorf("the copies take %d bytes", used.TotalBytes-used.FreeBytes)
		}
		if g := far.guest("200"); !strings.Contains(g.Error, "scsi1 (local-lvm:vm-200-disk-1) is not in a volume of trinas") || g.Copies > 0 {
			w.t.Errorf("a guest with a disk elsewhere is %+v", g)
		}
		for as, want := range map[string]string{
			"":     "name: web\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr1\nonboot: 1\nscsi0: far:100/vm-100-disk-0.raw,size=8M\n",
			"9100": "name: copy-of-web\nnet0: virtio=new,bridge=vmbr1,link_down=1\nscsi0: far:9100/vm-9100-disk-0.raw,size=8M\n",
		} {
			done := far.mustRestore(control.RestoreRequest{Guest: "100", As: as, Bridges: map[string]string{"vmbr0": "vmbr1"}})
			got := regexp.MustCompile(`=02(:[0-9A-F]{2}){5}`).ReplaceAllString(string(done.Config.Text), "=new")
			if got != want || len(done.Config.Firewall) == 0 || len(done.Notes) != 1 || !strings.Contains(done.Notes[0], `"args: -fw_cfg x"`) {
				w.t.Errorf("as %q the guest has the notes %q and\n%s", as, done.Notes, done.Config.Text)
			}
			far.expect(rawDisk(done.Guest, 0), office.read(rawDisk("100", 0)))
		}
		far.writeProxmox("storage.cfg", "dir: local\n")
		_, err := far.restore(control.RestoreRequest{Guest: "101"})
		far.refused(err, "pvesm add trinas vms")
	})
}

// Goal: a qcow2 image is restored with its backing files, also a template's, and QEMU then reads the
// same content from the guest's own directory. An image that refers to anything else is refused.
// Method: qemu-img creates and compares the images.
func TestMirror_Qcow2(t *testing.T) {
	if _, err := exec.LookPath("qemu-img"); err != nil {
		need.Missing(t, err)
	}
	dir := t.TempDir()
	qemu := func(args string) {
		cmd := exec.Command("qemu-img", strings.Fields(args)...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("qemu-img %s: %v: %s", args, err, out)
		}
	}
	store := func(file string, data []byte) {
		file = filepath.Join(dir, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, data, 0o644)); err != nil {
			t.Error(err)
		}
	}
	const base, create = "images/900/base-900-disk-0.raw", "create -q -u -f qcow2 "
	store(base, noise(1, mib))
	store("images/100/.keep", nil)
	qemu(create + "-F raw -b ../900/base-900-disk-0.raw images/100/snap-a-vm-100-disk-0.qcow2 1M")
	qemu(create + "-F qcow2 -b snap-a-vm-100-disk-0.qcow2 images/100/vm-100-disk-0.qcow2 1M")
	hostile := map[string][2]string{
		"101": {"-F raw -b /etc/shadow", "is not one of the guest's disks"},
		"102": {"-F raw -b ../../dump/backup.raw", "is not one of the guest's disks"},
		"103": {"-o data_file=data.raw", "external data file"},
		"104": {"-F qcow2 -b ./vm-104-disk-0.qcow2", "form a loop"},
		"105": {"-F vmdk -b ../900/base-900-disk-0.raw", "gives the format"},
	}
	for id, h := range hostile {
		store("images/"+id+"/.keep", nil)
		qemu(create + h[0] + " images/" + id + "/vm-" + id + "-disk-0.qcow2 1M")
	}
	simulate(t, layout{seed: 11, officeNodes: 1, farNodes: 1, bytesPerSecond: fastLink, proxmox: true}, func(w *world) {
		files, _ := fs.Glob(os.DirFS(dir), "images/*/[bsv]*")
		for _, file := range files {
			data, err := os.ReadFile(filepath.Join(dir, file))
			w.office.must(err)
			w.office.write(file, 0, data)
		}
		guests := append(slices.Collect(maps.Keys(hostile)), "100")
		for _, id := range guests {
			w.office.writeProxmox("nodes/node1/qemu-server/"+id+".conf", "scsi0: office:900/base-900-disk-0.raw/"+id+"/vm-"+id+"-disk-0.qcow2\n")
		}
		w.far.mirror(w.office, control.OfferRequest{Guests: guests}, "last=1")
		w.far.awaitCopies(guests...)
		for id, h := range hostile {
			_, err := w.far.restore(control.RestoreRequest{Guest: id})
			w.far.refused(err, h[1])
		}
		done := w.far.mustRestore(control.RestoreRequest{Guest: "100", As: "9100"})
		for _, d := range done.Disks {
			store("far/"+string(d.Path), w.far.read(string(d.Path)))
		}
		if got := string(done.Config.Text); got != "scsi0: far:9100/vm-9100-disk-0.qcow2\n" {
			w.t.Errorf("the configuration is %q", got)
		}
		qemu("compare -F raw far/images/9100/vm-9100-disk-0.qcow2 " + base)
	})
}

func TestConfigFilter(t *testing.T) {
	volumes := map[string]string{"a:100/d.raw": "b:100/d.raw"}
	for _, c := range []struct{ kind, theirs, own, want string }{
		{"vm", "#web%0A\r\ncores: 2\nargs: -S\nhookscript: local:snippets/x\nhostpci0: 01:00\nusb0: host=1-2\nusb1: spice\nserial0: socket\nserial1: /dev/ttyS0\n" +
			"virtiofs0: root\ncicustom: user=local:snippets/x\nparallel0: /dev/parport0\nrng0: source=/dev/hwrng\nvmstate: /dev/sda\nlock: backup\n", "",
			"#web%0A\ncores: 2\nusb1: spice\nserial0: socket\n"},
		{"vm", "scsi0: a:100/d.raw,format=qcow2,size=1G,import-from=/dev/sda\nscsi1: /dev/sda\nscsi2: local-lvm:vm-7-disk-0\nscsi3: a:100/d.raw,file=/dev/sda\n" +
			"scsi4: file=/dev/sda,file=a:100/d.raw\nide2: /dev/sda,media=cdrom\nunused0: local:7/x.raw\n", "",
			"scsi0: b:100/d.raw,size=1G\nscsi4: b:100/d.raw\nide2: none,media=cdrom\n"},
		{"vm", "name: a\rargs: -S\ncores: 2\ncores: 1\n[PENDING]\nargs: -S\n", "", "cores: 1\n"},
		{"ct", "unprivileged: 0\nunprivileged: 1\nrootfs: a:100/d.raw,size=1G\nmp0: /,mp=/host\nlxc.hook.pre-start = /bin/sh\nlxc.mount.entry: / host none bind\n" +
			"dev0: /dev/sda\nfeatures: nesting=1,mount=nfs,mknod=1\n", "",
			"unprivileged: 1\nrootfs: b:100/d.raw,size=1G\nfeatures: nesting=1\n"},
		{"ct", "unprivileged: 1\nmp0: a:100/d.raw,mp=/../x\nostype: ../x\ntimezone: ../../etc/hostname\nstartup: order=1,up=99999999\nlxc.environment.runtime: PATH\n", "",
			"unprivileged: 1\nstartup: order=1,up=600\nunused0: b:100/d.raw\n"},
		{"ct", "rootfs: a:100/d.raw\nunprivileged: 1\nunprivileged: 0\n", "", ""},
		// A guest that returns keeps what this site had given it.
		{"vm", "cores: 4\nargs: -theirs\nscsi0: a:100/d.raw\n", "args: -ours\ncores: 2\nonboot: 1\nlock: rollback\nscsi0: b:100/old.raw\nscsi1: zfs:cache,backup=0\nscsi2: b:100/gone.raw\n",
			"cores: 4\nscsi0: b:100/d.raw\nargs: -ours\nscsi1: zfs:cache,backup=0\n"},
	} {
		f := configFilter{volumes: volumes, own: pve.GuestConfig{Kind: c.kind, Text: []byte(c.own)}}
		got, _, err := f.apply(pve.GuestConfig{Kind: c.kind, Text: []byte(c.theirs)})
		if c.want == "" && err == nil || c.want != "" && (err != nil || string(got.Text) != c.want) {
			t.Errorf("%q becomes %q (%v), want %q", c.theirs, got.Text, err, c.want)
		}
	}
}

// Goal: what affects only the guest arrives as it is, without a note. All else is named with its value.
func TestConfigFilter_WholeOrTold(t *testing.T) {
	apply := func(kind, text, firewall string) (pve.GuestConfig, string) {
		f := configFilter{volumes: map[string]string{"a:1/d.raw": "a:1/d.raw"}, privileged: true}
		got, notes, err := f.apply(pve.GuestConfig{Kind: kind, Text: []byte(text + "\n"), Firewall: []byte(firewall)})
		if err != nil {
			t.Error(err)
		}
		return got, strings.Join(notes, "\n")
	}
	for kind, entries := range map[string][]string{
		"ct": {"mp0: a:1/d.raw,mp=/srv/my data", "mp0: a:1/d.raw,mp=/srv/mail@home", "mp0: a:1/d.raw,mp=/srv/büro,backup=1,size=8G",
			"entrypoint: /docker-entrypoint.sh nginx -g 'daemon off;'", "env: A=1\x00B=x y", "lxc.environment.runtime: A=1\nlxc.environment.runtime: B=",
			"lxc.init.cwd: /app\nlxc.init.uid: 101\nlxc.signal.halt: SIGQUIT", "timezone: America/Argentina/Buenos_Aires", "startup: order=2,up=30,down=60",
			"net0: name=eth0,bridge=vmbr0,gw=192.0.2.1,hwaddr=BC:24:11:00:00:01,ip=192.0.2.7/24,ip6=auto,type=veth"},
		"vm": {"scsi1: a:1/d.raw,snapshot=1", "scsi1: a:1/d.raw,product=Data Disk 1,serial=db:01", "efidisk0: a:1/d.raw,efitype=4m,pre-enrolled-keys=1,size=528K",
			"boot: order=scsi0;net0", "cpu: x86-64-v2-AES,flags=+pcid;-aes", "machine: pc-q35-9.0+pve1", "meta: creation-qemu=9.2.0,ctime=1766000000",
			"smbios1: uuid=5b7c8a52-0a3e-4d4e-9d0c-3f1f4a9b7e11,base64=1,serial=YS9i+w==", "cipassword: $5$a/b$c.d", "sshkeys: ssh-ed25519%20AAAA%2Fb%0A", "tags: a;b"},
	} {
		for _, entry := range entries {
			if got, notes := apply(kind, entry, ""); string(got.Text) != entry+"\n" || notes != "" {
				t.Errorf("%q becomes %q: %s", entry, got.Text, notes)
			}
		}
	}
	for entry, told := range map[string]string{
		"lxc.idmap = u 0 200000 65536":   `"lxc.idmap: u 0 200000 65536": the container's files have the wrong owners`,
		"rootfs: a:1/d.raw,unheard=of":   `"rootfs: unheard=of": the disk has the default`,
		"features: nesting=1,fuse=1":     `"features: fuse=1"`,
		"mp0: /srv,mp=/srv":              `"mp0: /srv,mp=/srv": the guest lacks`,
		"ostype: ../x":                   `"ostype: ../x": Proxmox's format`,
		"startup: up=99999999":           `"startup: up=99999999" to up=600`,
		"cores: 1\ncores: 2":             `"cores: 1": its key is repeated`,
		"future: 1":                      `"future: 1": trinas does not know`,
		"net0: name=eth0,bridge=../eth0": "lacks this interface",
	} {
		if _, notes := apply("ct", entry, ""); !strings.Contains(notes, told) {
			t.Errorf("%q has the notes %q, want %s", entry, notes, told)
		}
	}
	const rules = "[OPTIONS]\nenable: 1\n\n[ALIASES]\nlan 192.0.2.0/24 # büro\n[IPSET ipfilter-net0] # ours\n!192.0.2.9\n[RULES]\n" +
		"|IN SSH(ACCEPT) -i net0 -source +guest/ipfilter-net0 -log nolog\nOUT DROP -p tcp -dport 25,465:587\nGROUP web\n"
	got, notes := apply("vm", "cores: 1", strings.ReplaceAll(rules, "\n", "\r\n")+"IN ACCEPT -j LOG\n[group x]\nIN ACCEPT\n")
	if string(got.Firewall) != rules || strings.Count(notes, "Left out") != 3 || !strings.Contains(notes, `"GROUP web" works only if`) {
		t.Errorf("the firewall is\n%s\nwith the notes\n%s", got.Firewall, notes)
	}
}

// Goal: no configuration yields a line that Proxmox could read as anything but a comment or a harmless entry.
func FuzzConfigFilter(f *testing.F) {
	f.Add("#a\nscsi0: a:100/d.raw,size=1G\nargs: x\nnet0: bridge=vmbr0\n[s]\n", true)
	f.Add("unprivileged: 1\nlxc.x = y\nmp0: volume=/,mp=/x\nrootfs: a:100/d.raw\nfeatures: keyctl=1\n", false)
	line := regexp.MustCompile(`^(#[^\r\n]*|[a-z][a-z0-9_.-]*: [^\r\n]+|)\n$`)
	harmless := regexp.MustCompile(`^lxc\.(environment\.runtime|init\.(cwd|uid|gid|groups)|signal\.[a-z]+): `)
	f.Fuzz(func(t *testing.T, text string, vm bool) {
		filter := configFilter{volumes: map[string]string{"a:100/d.raw": "b:100/d.raw"}, privileged: true}
		got, _, _ := filter.apply(pve.GuestConfig{Kind: map[bool]string{true: "vm", false: "ct"}[vm], Text: []byte(text)})
		for l := range strings.Lines(string(got.Text)) {
			if !line.MatchString(l) || !harmless.MatchString(l) && slices.ContainsFunc([]string{"args", "hookscript", "lxc", "hostpci", "dev", "cicustom"}, func(key string) bool { return strings.HasPrefix(l, key) }) {
				t.Errorf("%q yields %q", text, l)
			}
		}
		for _, d := range got.Disks() {
			if d.Source != "b:100/d.raw" && d.Source != "none" {
				t.Errorf("%q yields the disk %+v", text, d)
			}
		}
	})
}

// Goal: a header that is accepted stays the same after its patches, except for the backing file's name.
func FuzzQcow2(f *testing.F) {
	head := make([]byte, 512)
	copy(head, "QFI\xfb\x00\x00\x00\x03")
	for at, value := range map[int]uint32{12: 136, 16: 13, 20: 16, 100: 104, 104: backingFormatExt, 108: 3} {
		binary.BigEndian.PutUint32(head[at:], value)
	}
	copy(head[112:], "raw")
	copy(head[136:], "../9/base.raw")
	f.Add(head)
	disks := []manifestDisk{{Path: "images/1/a.qcow2"}, {Path: "images/9/base.raw"}}
	if b, err := parseQcow2(head); err != nil || b.name != "../9/base.raw" || b.format != "raw" {
		f.Fatalf("the seed is read as %+v, %v", b, err)
	}
	f.Fuzz(func(t *testing.T, head []byte) {
		b, err := parseQcow2(head)
		if err != nil || b.name == "" {
			return
		}
		index, patches, err := confine(b, disks[0].Path, disks)
		if head = bytes.Clone(head); err != nil {
			return
		}
		for _, p := range patches {
			copy(head[p.Offset:], p.Data)
		}
		if after, err := parseQcow2(head); err != nil || after.name != filepath.Base(disks[index].Path) || after.format != b.format {
			t.Errorf("%+v becomes %+v, %v", b, after, err)
		}
	})
}

// Goal: a manifest that is accepted has only paths that stay in their directory.
func FuzzManifest(f *testing.F) {
	f.Add(`{"config":{"kind":"vm"},"disks":[{"path":"images/1/a.raw","size_bytes":5,"base":{"point":"1-20260101T000000Z-00000000","path":"x"}}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var m manifest
		if json.Unmarshal([]byte(text), &m) != nil || m.check() != nil {
			return
		}
		for _, d := range m.Disks {
			if !filepath.IsLocal(d.Path) || filepath.Clean(d.Path) != d.Path || strings.ContainsAny(d.Path, ",:= \n\x00") {
				t.Errorf("the path %q is accepted", d.Path)
			}
		}
	})
}

// Goal: a frame that is accepted stays within its disk, and has exactly the data of its ranges.
func FuzzFrame(f *testing.F) {
	const from, size = 4096, 3*mib + 5
	c := newCodec()
	f.Add(c.encode(frame{next: size, ranges: []volume.ChangedRange{{Offset: 8192, Length: 4096}, {Offset: mib, Length: mib, Zero: true}, {Offset: 3 * mib, Length: 5}},
		data: bytes.Repeat([]byte("abc"), 1367)}))
	f.Fuzz(func(t *testing.T, raw []byte) {
		got, err := c.decode(bytes.NewReader(raw), from, size)
		if err != nil {
			return
		}
		end, dataBytes := uint64(from), uint64(0)
		for _, r := range got.ranges {
			if r.Offset < end || r.Offset+r.Length > got.next || got.next > size {
				t.Fatalf("the ranges %+v are accepted", got.ranges)
			}
			if end = r.Offset + r.Length; !r.Zero {
				dataBytes += r.Length
			}
		}
		again, err := c.decode(bytes.NewReader(c.encode(got)), from, size)
		if err != nil || dataBytes != uint64(len(got.data)) || !bytes.Equal(again.data, got.data) || !slices.Equal(again.ranges, got.ranges) {
			t.Errorf("%+v has %d bytes, and is encoded as %+v, %v", got.ranges, len(got.data), again.ranges, err)
		}
	})
}
