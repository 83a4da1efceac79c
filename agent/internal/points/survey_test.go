package points

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
)

// fakeMachine answers as the programs in libguestfs do. TestPointsMount in test/lab runs the real ones.
type fakeMachine struct {
	// signatures are what blkid prints, by path, with blanks for line ends.
	signatures map[string]string
	// answers has the output of the commands that contain all words of a key. "!2 text" is a failure with
	// that status, and "!" the end of the machine. Other commands succeed without output.
	answers map[string]string
	// passphrases has the keys of LUKS devices, by path.
	passphrases map[string]string
	key         string
	ran         []string
}

var errMachine = errors.New("libguestfs has failed")

func (m *fakeMachine) putKey(key []byte) error {
	m.key = string(key)
	return nil
}

func (m *fakeMachine) run(args ...string) (string, error) {
	words := strings.Fields(strings.Join(args, " "))
	m.ran = append(m.ran, strings.Join(words, " "))
	for key, answer := range m.answers {
		if !containsAll(words, key) {
			continue
		}
		switch {
		case answer == "!":
			return "", errMachine
		case strings.HasPrefix(answer, "!"):
			return "", &programError{args[0], int(answer[1] - '0'), strings.TrimSpace(answer[2:])}
		}
		return answer, nil
	}
	switch last := args[len(args)-1]; {
	case last == release: // the kernel has named the first two disks in the other order
		return "2:0:1:0 /dev/sda\n2:0:0:0 /dev/sdb\n2:0:2:0 /dev/sdc\n2:0:3:0 /dev/sdd", nil
	case args[0] == "blkid" && m.signatures[last] == "":
		return "", &programError{"blkid", blkidNothing, ""}
	case args[0] == "blkid":
		return strings.ReplaceAll(m.signatures[last], " ", "\n"), nil
	case words[min(2, len(words)-1)] == "cryptsetup" && m.key != m.passphrases[args[len(args)-2]]:
		return "", &programError{"sh", cryptsetupWrongKey, "No key available with this passphrase."}
	}
	return "", nil
}

func containsAll(words []string, wanted string) bool {
	return !slices.ContainsFunc(strings.Fields(wanted), func(word string) bool { return !slices.Contains(words, word) })
}

func (m *fakeMachine) hasRun(wanted string) bool {
	return slices.ContainsFunc(m.ran, func(command string) bool { return containsAll(strings.Fields(command), wanted) })
}

// account has a line for each entry: "+" is shown, "-" is not shown, and "." has no files.
func account(c Contents) (lines []string) {
	for _, fs := range c.FileSystems {
		mark := map[bool]string{true: "+", false: "-"}[fs.Shown()]
		lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s%s: %s%s%s", mark, fs.Name, fs.Error, fs.Warning, fs.Note)))
	}
	for _, d := range c.Others {
		lines = append(lines, fmt.Sprintf(".%s: %s", d.Name, d.Note))
	}
	return lines
}

// expectAccount compares the beginning of each line.
func expectAccount(t *testing.T, c Contents, want ...string) {
	t.Helper()
	if got := account(c); !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

const (
	ext4  = "TYPE=ext4 USAGE=filesystem"
	xfs   = "TYPE=xfs USAGE=filesystem UUID=x"
	luks  = "TYPE=crypto_LUKS USAGE=crypto"
	pv    = "TYPE=LVM2_member USAGE=raid UUID="
	btrfs = "TYPE=btrfs USAGE=filesystem UUID=b UUID_SUB="
	raid  = "TYPE=linux_raid_member USAGE=raid UUID=r UUID_SUB="
)

// Goal: each disk, partition and volume is shown or listed with the reason, and only a mount that lacks
// nothing is complete. Method: scsi0 is /dev/sdb, scsi1 /dev/sda and scsi2 /dev/sdc.
func TestMountAll(t *testing.T) {
	type table = map[string]string
	for name, c := range map[string]struct {
		disks               int
		signatures, answers table
		want                []string
		runs                []string // words of commands that must have run
		complete            bool
	}{
		"partitions with and without files": {
			disks:      2,
			signatures: table{"/dev/sdb": "PTTYPE=gpt", "/dev/sdb2": ext4, "/dev/sdb3": "TYPE=swap USAGE=other", "/dev/sda": "PTTYPE=dos " + ext4, "/dev/sda5": ext4},
			answers:    table{"partx /dev/sdb": "1 34 2014 21686148-6449-6e6f-744e-656564454649\n2 2048 100 0fc6\n3 4096 100 0657", "partx /dev/sda": "1 2048 900 0x5\n5 2050 100 0x82"},
			want:       []string{"+scsi0-part2:", "+scsi1-part5:", ".scsi0: partition table", ".scsi0-part1: boot loader", ".scsi0-part3: swap", ".scsi1: partition table", ".scsi1-part1: extended"},
			complete:   true,
		},
		"damaged disks": {
			disks:      5,
			signatures: table{"/dev/sdb": "PTTYPE=PMBR", "/dev/sda": "PTTYPE=dos", "/dev/sda1": ext4},
			answers: table{"partx /dev/sdb": "!1", "partx /dev/sda": "1 2048 100 0x83\n2 9000 100 0x83", "test /dev/sda2": "!1",
				"ext4 /dev/sda1": "!1 bad geometry\nadvice", "blkid /dev/sdd": "!8"},
			want: []string{"-scsi0: its partition table is damaged", "-scsi1-part1: it cannot be mounted: bad geometry", "-scsi1-part2: it cannot be opened",
				"-scsi2: it has no known signature", "-scsi3: it has the signatures of several", "-scsi4: libguestfs does not see", ".scsi1:"},
		},
		"formats that cannot be opened": {
			disks:      3,
			signatures: table{"/dev/sdb": "TYPE=zfs_member USAGE=filesystem", "/dev/sda": "TYPE=BitLocker USAGE=crypto", "/dev/sdc": luks},
			want:       []string{"-scsi0: trinas cannot open", "-scsi1: trinas cannot open", "-scsi2: it is encrypted: give --key-file"},
		},
		"a dynamic disk": {
			disks:      1,
			signatures: table{"/dev/sdb": "PTTYPE=dos", "/dev/mapper/ldm_vol_A": "TYPE=ntfs USAGE=filesystem"},
			answers:    table{"partx": "1 63 100 0x42", "ldmtool": "/dev/mapper/ldm_vol_A"},
			want:       []string{"-scsi0-part1: it is part of a dynamic disk", "+mapper-ldm_vol_A:", ".scsi0:"},
		},
		"btrfs with a default subvolume, and its clone": {
			disks:      2,
			signatures: table{"/dev/sdb": btrfs + "1", "/dev/sda": btrfs + "1"},
			answers:    table{"rootid /sysroot/scsi0": "258", "rootid /sysroot/scsi1": "5"},
			want:       []string{"+scsi0: default subvolume only: the others are in scsi0-subvolumes", "+scsi0-subvolumes:", "+scsi1:"},
			runs:       []string{"/sysroot/scsi0-subvolumes ro,device=/dev/sdb,subvolid=5", "btrfstune /dev/sda"},
			complete:   true,
		},
		"a clone of btrfs that keeps its UUID": {
			disks:      2,
			signatures: table{"/dev/sdb": btrfs + "1", "/dev/sda": btrfs + "1"},
			answers:    table{"rootid": "5", "btrfstune": "!1"},
			want:       []string{"-scsi1: it has the UUID of scsi0", "+scsi0:"},
		},
		"an LVM snapshot of btrfs that keeps its UUID": {
			disks:      1,
			signatures: table{"/dev/sdb": pv + "1", "/dev/mapper/vg-old": btrfs + "1", "/dev/mapper/vg-root": btrfs + "1"},
			answers:    table{"rootid": "5", "btrfstune": "!1", "pvs": "vg,g,x", "lvs": "old,swi-a-s---,root,/dev/mapper/vg-old\nroot,owi-a-s---,,/dev/mapper/vg-root"},
			want:       []string{"-vg-old: it has the UUID of vg-root", "+vg-root:", ".scsi0:"},
		},
		"btrfs without one of three devices": {
			disks:      2,
			signatures: table{"/dev/sdb": btrfs + "1", "/dev/sda": btrfs + "2"},
			answers:    table{"rootid": "5", "ro,device=/dev/sdb,device=/dev/sda": "!1"},
			want:       []string{"+scsi0: one of its devices is missing", ".scsi1: further device of scsi0"},
		},
		"a volume group without one disk": {
			disks:      1,
			signatures: table{"/dev/sdb": pv + "1", "/dev/mapper/data-small": ext4},
			answers: table{"pvs": "data,g,/dev/sdb", "vgchange": "!5 Refusing activation",
				"lvs": "small,-wi-a-----,,/dev/mapper/data-small\n  wide,-wi-----p-,,/dev/mapper/data-wide\n  odd,-wi-------,,/dev/mapper/data-odd"},
			want: []string{"+data-small:", "-data-wide: a part of this logical volume is on a disk that is missing", "-data-odd: LVM cannot activate it: Refusing", ".scsi0: physical volume"},
		},
		"XFS with snapshots": {
			disks:      1,
			signatures: table{"/dev/sdb": pv + "1", "/dev/mapper/vg-old": xfs, "/dev/mapper/vg-root": xfs},
			answers: table{"pvs": "vg,g,/dev/sdb",
				"lvs": "full,swi-I-s---,root,/dev/mapper/vg-full\nold,swi-a-s---,root,/dev/mapper/vg-old\npool,twi-aotz--,,/dev/mapper/vg-pool\nroot,owi-a-s---,,/dev/mapper/vg-root"},
			want: []string{"-vg-full: it is an LVM snapshot that has overflowed", "+vg-old: LVM snapshot of vg-root", "+vg-root:", ".scsi0:", ".vg-pool: pool"},
			runs: []string{"ro,nouuid /dev/mapper/vg-root", "ro,nouuid /dev/mapper/vg-old"},
		},
		"equal names of volume groups": {
			disks:      3,
			signatures: table{"/dev/sdb": pv + "1", "/dev/sda": pv + "2", "/dev/sdc": pv + "2", "/dev/mapper/rl-root": ext4, "/dev/mapper/trinas1-root": ext4},
			answers: table{"pvs /dev/sdb": "rl,g,x", "pvs /dev/sda": "rl,h,x", "pvs /dev/sdc": "rl,h,x", "vgimportclone /dev/sdc": "!5 no",
				"lvs /dev/sdb": "root,-wi-a-----,,/dev/mapper/rl-root", "lvs /dev/sda": "root,-wi-a-----,,/dev/mapper/trinas1-root"},
			want: []string{"+scsi0-rl-root:", "+scsi1-rl-root:", "-scsi2: another volume group is also named rl", ".scsi0:", ".scsi1:"},
			runs: []string{"vgimportclone trinas1 /dev/sda", "vgchange trinas1 /dev/sda", "/sysroot/scsi1-rl-root /dev/mapper/trinas1-root"},
		},
		"a clone of one of a group's two disks": {
			disks:      3,
			signatures: table{"/dev/sdb": pv + "1", "/dev/sda": pv + "2", "/dev/sdc": pv + "2"},
			answers:    table{"pvs": "vg,g,x"},
			want:       []string{"-scsi0: some of scsi0, scsi1, scsi2 are copies", "-scsi1: some of", "-scsi2: some of"},
		},
		"unusable physical volumes": {
			disks:      3,
			signatures: table{"/dev/sdb": pv + "1", "/dev/sda": pv + "2", "/dev/sdc": pv + "3"},
			answers:    table{"pvs /dev/sdb": "!5 checksum error", "pvs /dev/sda": ",,/dev/sda", "pvs /dev/sdc": "vg,g,x", "lvs": "nonsense"},
			want:       []string{"-scsi0: LVM cannot read it: checksum error", "-scsi1: it names no volume group", "-scsi2: LVM cannot read its volume group vg"},
		},
		"two volumes with one directory name": {
			disks:      2,
			signatures: table{"/dev/sdb": pv + "1", "/dev/sda": pv + "2", "/dev/mapper/x": ext4},
			answers:    table{"pvs /dev/sdb": "a-b,g,x", "pvs /dev/sda": "a,h,x", "lvs /dev/sdb": "c,-wi-a-----,,/dev/mapper/x", "lvs /dev/sda": "b-c,-wi-a-----,,/dev/mapper/x"},
			want:       []string{"+a-b-c:", "+a-b-c-2:", ".scsi0:", ".scsi1:"},
			complete:   true,
		},
		"a volume group on a disk and on a partitioned array": {
			disks:      3,
			signatures: table{"/dev/sdb": pv + "1", "/dev/sda": raid + "1", "/dev/sdc": raid + "2", "/dev/md127": "PTTYPE=dos", "/dev/mapper/trinas1": pv + "2", "/dev/mapper/x": ext4},
			answers:    table{"partx": "1 2048 100 0x8e", "pvs": "vg,g,x", "lvs /dev/sdb,/dev/mapper/trinas1": "root,-wi-a-----,,/dev/mapper/x"},
			want:       []string{"+vg-root:", ".scsi1: member of the RAID array md127", ".scsi2: member", ".md127: partition table", ".scsi0: physical", ".md127-part1: physical"},
			runs:       []string{"mdadm /dev/md127 /dev/sda /dev/sdc", "dmsetup trinas1 100 linear /dev/md127 2048"},
			complete:   true,
		},
		"an array without enough disks": {
			disks:      1,
			signatures: table{"/dev/sdb": raid + "1"},
			answers:    table{"mdadm --assemble": "!1 not enough to start the array"},
			want:       []string{"-scsi0: its RAID array cannot be started: not enough"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, disks := &fakeMachine{signatures: c.signatures, answers: c.answers}, []string{"scsi0", "scsi1", "scsi2", "scsi3", "scsi4"}
			var got Contents
			if err := mountAll(m, disks[:c.disks], Keys{}, &got); err != nil || got.complete() != c.complete {
				t.Errorf("complete is %v, and the error %v", got.complete(), err)
			}
			expectAccount(t, got, c.want...)
			for _, words := range c.runs {
				if !m.hasRun(words) {
					t.Errorf("no command has %q:\n%s", words, strings.Join(m.ran, "\n"))
				}
			}
		})
	}
}

// Goal: partition tables that contain themselves do not keep the command busy.
func TestMountAll_Bounded(t *testing.T) {
	m := &fakeMachine{answers: map[string]string{"blkid": "PTTYPE=dos", "partx": "1 0 9 0x83\n2 0 9 0x83\n3 0 9 0x83\n4 0 9 0x83"}}
	var got Contents
	if err := mountAll(m, []string{"scsi0"}, Keys{}, &got); err != nil || got.complete() || len(m.ran) > 4*maxDevices {
		t.Errorf("%d commands, complete is %v, and the error %v", len(m.ran), got.complete(), err)
	}
}

// Goal: the end of the machine is an error of the command, and not a fault of the guest's disk.
func TestMountAll_MachineFails(t *testing.T) {
	m := &fakeMachine{answers: map[string]string{"blkid": "!"}}
	if err := mountAll(m, []string{"scsi0", "scsi1"}, Keys{}, &Contents{}); !errors.Is(err, errMachine) || len(m.ran) != 2 {
		t.Errorf("%v after %q", err, m.ran)
	}
}

// Goal: key files come first, a passphrase is asked for once for all devices that it fits, and no key is in a command.
func TestMountAll_LUKS(t *testing.T) {
	interrupted := errors.New("interrupted")
	for name, c := range map[string]struct {
		known, typed, want []string
		asked              string
		err                error
	}{
		"key files": {known: []string{"sesame\n", "\x00binary\n"}, want: []string{"+scsi0:", "+scsi1:", "+scsi2:"}},
		"typed":     {typed: []string{"wrong", "sesame", ""}, asked: "scsi0 scsi0! scsi2", want: []string{"+scsi0:", "+scsi1:", "-scsi2: it is encrypted, and no given key"}},
		"wrong": {typed: []string{"wrong", "wrong", "wrong", "", ""}, asked: "scsi0 scsi0! scsi0! scsi1 scsi2",
			want: []string{"-scsi0: it is encrypted, and no given key", "-scsi1: it is encrypted: give", "-scsi2: it is encrypted: give"}},
		"interrupted": {asked: "scsi0", err: interrupted, want: []string{"-scsi0", "-scsi1", "-scsi2"}},
	} {
		t.Run(name, func(t *testing.T) {
			m := &fakeMachine{passphrases: map[string]string{"/dev/sdb": "sesame", "/dev/sda": "sesame", "/dev/sdc": "\x00binary\n"},
				signatures: map[string]string{"/dev/sda": luks, "/dev/sdb": luks, "/dev/sdc": luks, "/dev/mapper/trinas1": ext4, "/dev/mapper/trinas2": ext4, "/dev/mapper/trinas3": ext4}}
			var asked []string
			keys := Keys{Ask: func(device string, again bool) ([]byte, error) {
				if asked = append(asked, device+map[bool]string{true: "!"}[again]); len(asked) > len(c.typed) {
					return nil, interrupted
				}
				return []byte(c.typed[len(asked)-1]), nil
			}}
			for _, key := range c.known {
				keys.Known = append(keys.Known, []byte(key))
			}
			var got Contents
			if err := mountAll(m, []string{"scsi0", "scsi1", "scsi2"}, keys, &got); !errors.Is(err, c.err) || strings.Join(asked, " ") != c.asked {
				t.Errorf("asked for %q, and ended with %v", asked, err)
			}
			expectAccount(t, Contents{FileSystems: got.FileSystems}, c.want...)
			if all := fmt.Sprint(m.ran, got); strings.Contains(all, "sesame") {
				t.Errorf("the passphrase is in %s", all)
			}
		})
	}
}

// Goal: disks that libguestfs never sees are listed too, and the error for an empty mount names each.
func TestDisksWithoutOverlay(t *testing.T) {
	var got Contents
	listAbsent([]control.AbsentDisk{{Key: "tpmstate0", Source: "local:a"}, {Key: "scsi1", Source: "local:b", NoBackup: true}}, &got)
	if !got.complete() {
		t.Error("disks that nobody expects make the mount incomplete")
	}
	listAbsent([]control.AbsentDisk{{Key: "scsi2", Source: "local:c"}}, &got)
	point := heldPoint{Disks: []control.PointDisk{{Key: "efidisk0"}, {Backing: true}}}
	if names, err := point.overlays(t.Context(), t.TempDir(), &got); err != nil || len(names) > 0 || got.complete() {
		t.Errorf("overlays %q, complete is %v, and the error %v", names, got.complete(), err)
	}
	expectAccount(t, got, "-scsi2: local:c is not part of the point", ".tpmstate0: state of the firmware", ".scsi1: local:b has backup=0", ".efidisk0: state of the firmware")
	if err := got.nothingShown("point=1"); !strings.Contains(err.Error(), "scsi2 (local:c is not part of the point), tpmstate0 (") {
		t.Error(err)
	}
}
