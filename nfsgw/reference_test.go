package nfsgw

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-git/go-billy/v5"
	"github.com/go-git/go-billy/v5/osfs"
	"github.com/willscott/go-nfs"
	"github.com/willscott/go-nfs/helpers"

	"trinas/nfsgw/nfs3"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// This file compares the gateway with go-nfs's server, which shares no logic with it.

// directoryFS is a directory as go-nfs needs it: go-billy's file system, with attributes that can be changed.
type directoryFS struct {
	billy.Filesystem
	writeDelay time.Duration
}

func (d directoryFS) path(name string) string { return filepath.Join(d.Root(), name) }

func (d directoryFS) Chmod(name string, mode os.FileMode) error { return os.Chmod(d.path(name), mode) }
func (d directoryFS) Chown(name string, uid, gid int) error     { return os.Chown(d.path(name), uid, gid) }
func (d directoryFS) Lchown(name string, uid, gid int) error {
	return os.Lchown(d.path(name), uid, gid)
}
func (d directoryFS) Chtimes(name string, atime, mtime time.Time) error {
	return os.Chtimes(d.path(name), atime, mtime)
}

// OpenFile is called once for each WRITE.
func (d directoryFS) OpenFile(name string, flag int, mode os.FileMode) (billy.File, error) {
	time.Sleep(d.writeDelay)
	return d.Filesystem.OpenFile(name, flag, mode)
}

// mounted is a client of either server.
type mounted struct {
	*nfs3.Client
	root []byte
}

var silenceReference = sync.OnceFunc(func() { nfs.Log.SetLevel(nfs.PanicLevel) })

// mountReference serves a directory with go-nfs.
func mountReference(t testing.TB, dir string, writeDelay time.Duration) mounted {
	t.Helper()
	silenceReference()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	files := directoryFS{osfs.New(dir), writeDelay}
	go func() { _ = nfs.Serve(l, helpers.NewCachingHandler(helpers.NewNullAuthHandler(files), 32)) }() // until Close
	c, err := nfs3.Dial(t.Context(), l.Addr().String(), "tester", false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	root, err := c.Mnt(t.Context(), "/")
	if err != nil {
		t.Fatal(err)
	}
	return mounted{c, root}
}

// delayedBackend makes each WRITE wait, as replication does.
type delayedBackend struct {
	Backend
	writeDelay time.Duration
}

func (b delayedBackend) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	if op.Kind == volume.Write {
		time.Sleep(b.writeDelay)
	}
	return b.Backend.Do(ctx, vol, op, res)
}

func mountGateway(t testing.TB, writeDelay time.Duration) mounted {
	g := startGateway(t, Options{}, func(b *testBackend) Backend { return delayedBackend{b, writeDelay} })
	return mounted{g.Client, g.root}
}

// fileOp is an operation on paths, because each server has handles of its own.
type fileOp struct {
	proc     nfs.NFSProcedure
	path, to string // to: of RENAME and LINK
	how      nfs3.CreateHow
	mode     uint32
	offset   uint64 // also the size for SETATTR, and the verifier for CREATE
	bytes    uint32
}

func chooseOp(random *rand.Rand, dir string) fileOp {
	name := func() string { return string(rune('a' + random.IntN(3))) }
	choosePath := func() string { return path.Join(dir, []string{"", name()}[random.IntN(2)], name()) }
	procs := []nfs.NFSProcedure{
		nfs.NFSProcedureCreate, nfs.NFSProcedureCreate, nfs.NFSProcedureMkDir, nfs.NFSProcedureWrite, nfs.NFSProcedureWrite, nfs.NFSProcedureRead,
		nfs.NFSProcedureRead, nfs.NFSProcedureSetAttr, nfs.NFSProcedureGetAttr, nfs.NFSProcedureCommit, nfs.NFSProcedureReadDir,
		nfs.NFSProcedureRemove, nfs.NFSProcedureRmDir, nfs.NFSProcedureRename, nfs.NFSProcedureSymlink, nfs.NFSProcedureReadlink, nfs.NFSProcedureLink,
	}
	op := fileOp{proc: procs[random.IntN(len(procs))], path: choosePath(), to: choosePath(), mode: 0o700 | random.Uint32N(0o100),
		how:    []nfs3.CreateHow{nfs3.Unchecked, nfs3.Guarded, nfs3.Guarded, nfs3.Guarded, nfs3.Guarded, nfs3.Exclusive}[random.IntN(6)],
		offset: random.Uint64N(100_000), bytes: 1 + random.Uint32N(70_000)}
	if op.proc == nfs.NFSProcedureSymlink || op.proc == nfs.NFSProcedureReadlink {
		op.path += "-link" // go-nfs follows symbolic links in other procedures, which no server may do
	}
	return op
}

// outcome is what a client sees of an operation.
type outcome struct {
	status nfs.NFSStatus
	detail string
}

// statusFirst decodes only the status of a failure, because go-nfs gives some of them the wrong body.
type statusFirst struct {
	status  nfs.NFSStatus
	results nfs3.Results
}

func (r *statusFirst) Decode(b []byte) error {
	if r.status = nfs.NFSStatus(binary.BigEndian.Uint32(b)); r.status != nfs.NFSStatusOk {
		return nil
	}
	return r.results.Decode(b)
}

// lookUp returns the handle of a path, or nil.
func (m mounted) lookUp(ctx context.Context, file string) []byte {
	handle := m.root
	for name := range strings.SplitSeq(file, "/") {
		var err error
		if handle, _, err = m.Lookup(ctx, handle, name); err != nil {
			return nil
		}
	}
	return handle
}

// describe leaves out what the RFC leaves to the server: times, IDs, and the size of a directory.
func describe(a nfs3.Attr) string {
	switch a.Type {
	case nfs.FileTypeRegular:
		return fmt.Sprintf("a file with mode %o and %d bytes", a.Mode&0o777, a.Size)
	case nfs.FileTypeDirectory:
		return fmt.Sprintf("a directory with mode %o", a.Mode&0o777)
	}
	return fmt.Sprint("type ", a.Type)
}

// request returns the arguments and the results of an operation, and a function that describes those. The
// arguments are nil if a handle is missing.
func (m mounted) request(ctx context.Context, op fileOp) (args nfs3.Args, res nfs3.Results, detail func() string) {
	file := m.lookUp(ctx, op.path)
	name := nfs3.NameArgs{FH: m.lookUp(ctx, path.Dir(op.path)), Name: path.Base(op.path)}
	to := nfs3.NameArgs{FH: m.lookUp(ctx, path.Dir(op.to)), Name: path.Base(op.to)}
	set, needs, detail := nfs3.SetAttrs{Mode: &op.mode}, [][]byte{file}, func() string { return "" }
	switch op.proc {
	case nfs.NFSProcedureCreate:
		args, res, needs = &nfs3.CreateArgs{NameArgs: name, How: op.how, Set: set, Verifier: op.offset}, new(nfs3.CreateRes), [][]byte{name.FH}
	case nfs.NFSProcedureMkDir:
		args, res, needs = &nfs3.MkDirArgs{NameArgs: name, Set: set}, new(nfs3.CreateRes), [][]byte{name.FH}
	case nfs.NFSProcedureSymlink:
		args, res, needs = &nfs3.SymlinkArgs{NameArgs: name, Target: fmt.Sprint("target", op.offset)}, new(nfs3.CreateRes), [][]byte{name.FH}
	case nfs.NFSProcedureRemove, nfs.NFSProcedureRmDir:
		args, res, needs = &name, new(nfs3.WccRes), [][]byte{name.FH}
	case nfs.NFSProcedureRename:
		args, res, needs = &nfs3.RenameArgs{From: name, To: to}, new(nfs3.RenameRes), [][]byte{name.FH, to.FH}
	case nfs.NFSProcedureLink:
		args, res, needs = &nfs3.LinkArgs{FH: file, To: to}, new(nfs3.LinkRes), [][]byte{file, to.FH}
	case nfs.NFSProcedureSetAttr:
		if attr, _ := m.GetAttr(ctx, file); attr.Type == nfs.FileTypeRegular {
			set.Size = &op.offset
		}
		args, res = &nfs3.SetAttrArgs{FH: file, Set: set}, new(nfs3.WccRes)
	case nfs.NFSProcedureCommit:
		args, res = &nfs3.ReadArgs{FH: file}, new(nfs3.CommitRes)
	case nfs.NFSProcedureWrite:
		data, r := make([]byte, op.bytes), new(nfs3.WriteRes)
		rand.NewChaCha8([32]byte{byte(op.offset)}).Read(data)
		args, res, detail = &nfs3.WriteArgs{FH: file, Offset: op.offset, Data: data}, r, func() string { return fmt.Sprint(r.Count, r.Committed) }
	case nfs.NFSProcedureRead:
		r := new(nfs3.ReadRes)
		args, res = &nfs3.ReadArgs{FH: file, Offset: op.offset, Count: op.bytes}, r
		detail = func() string { return fmt.Sprint(len(r.Data), crc32.ChecksumIEEE(r.Data), r.EOF) }
	case nfs.NFSProcedureReadlink:
		r := new(nfs3.ReadLinkRes)
		args, res, detail = &nfs3.HandleArgs{FH: file}, r, func() string { return string(r.Target) }
	case nfs.NFSProcedureReadDir:
		r := new(nfs3.ReadDirRes)
		args, res, detail = &nfs3.ReadDirArgs{FH: file, Count: 8192}, r, func() string {
			var names []string
			for _, e := range r.Entries {
				names = append(names, e.Name)
			}
			return fmt.Sprint(slices.Sorted(slices.Values(names)), r.EOF)
		}
	default:
		r := new(nfs3.GetAttrRes)
		args, res, detail = &nfs3.HandleArgs{FH: file}, r, func() string { return describe(r.Attr) }
	}
	if slices.ContainsFunc(needs, func(handle []byte) bool { return handle == nil }) {
		args = nil
	}
	return args, res, detail
}

// do sends an operation. The outcome includes what is at its paths afterwards.
func (m mounted) do(t *testing.T, op fileOp) (got outcome, sent bool) {
	args, res, detail := m.request(t.Context(), op)
	if args == nil {
		return outcome{}, false
	}
	reply := statusFirst{results: res}
	if err := m.Call(t.Context(), op.proc, args, &reply); err != nil {
		t.Fatalf("%+v: %v", op, err)
	}
	if got.status = reply.status; got.status == nfs.NFSStatusOk {
		got.detail = detail()
	}
	for _, file := range []string{op.path, op.to} {
		if handle := m.lookUp(t.Context(), file); handle != nil {
			attr, err := m.GetAttr(t.Context(), handle)
			got.detail += fmt.Sprintf("; %s is %s (%v)", file, describe(attr), err)
		}
	}
	return got, true
}

// difference is a case in which the gateway deliberately answers otherwise than go-nfs.
type difference struct {
	proc         nfs.NFSProcedure
	object       string // what the operation's path names beforehand; "": anything
	ours, theirs statuses
	why          string // with the section of RFC 1813
}

type statuses []nfs.NFSStatus

const (
	statusOK, statusIO, statusAccess       = nfs.NFSStatusOk, nfs.NFSStatusIO, nfs.NFSStatusAccess
	statusExist, statusNotDir, statusIsDir = nfs.NFSStatusExist, nfs.NFSStatusNotDir, nfs.NFSStatusIsDir
	statusInvalid, statusNotEmpty          = nfs.NFSStatusInval, nfs.NFSStatusNotEmpty
)

// differences are all intended ones that a client can see. One more is invisible: go-nfs answers each WRITE
// with FILE_SYNC without syncing it, which section 3.3.7 forbids.
var differences = []difference{
	{nfs.NFSProcedureCreate, "", statuses{statusOK, statusExist, statusNotDir}, statuses{nfs.NFSStatusNotSupp},
		"3.3.8: EXCLUSIVE is optional, and go-nfs lacks it"},
	{nfs.NFSProcedureCreate, "file", statuses{statusOK}, statuses{statusOK},
		"3.3.8: UNCHECKED does not ask to empty an existing file, which go-nfs does"},
	{nfs.NFSProcedureCreate, "directory", statuses{statusOK}, statuses{statusExist},
		"3.3.8: UNCHECKED does not check the name, so the gateway returns the directory unchanged"},
	{nfs.NFSProcedureMkDir, "file", statuses{statusExist}, statuses{statusAccess}, "2.6: the name exists"},
	{nfs.NFSProcedureSymlink, "link", statuses{statusExist}, statuses{statusAccess}, "2.6: the name exists, although its target does not"},
	{nfs.NFSProcedureRead, "directory", statuses{statusIsDir}, statuses{statusOK, statusIO}, "3.3.6: only files can be read; 2.6 has a status for a directory"},
	{nfs.NFSProcedureWrite, "directory", statuses{statusIsDir}, statuses{statusInvalid}, "3.3.7 names INVAL; the gateway gives the more exact status of 2.6"},
	{nfs.NFSProcedureCommit, "directory", statuses{statusIsDir}, statuses{statusOK}, "3.3.21: only files can be committed"},
	{nfs.NFSProcedureRename, "", statuses{statusInvalid, statusIsDir, statusNotDir, statusNotEmpty}, statuses{statusIO}, "2.6: IO is for hard errors, such as a disk's"},
	{nfs.NFSProcedureRename, "directory", statuses{statusOK}, statuses{statusIO}, "3.3.14: a directory can replace an empty one, or itself"},
	{nfs.NFSProcedureLink, "", statuses{statusOK, statusExist, statusNotDir, nfs.NFSStatusPerm}, statuses{statusInvalid},
		"3.3.15: go-nfs expects the arguments of SYMLINK"},
}

// kindAt says what a file of go-nfs's directory is.
func kindAt(file string) string {
	info, err := os.Lstat(file)
	switch {
	case err != nil:
		return "nothing"
	case info.IsDir():
		return "directory"
	case info.Mode().IsRegular():
		return "file"
	}
	return "link"
}

// Goal: the gateway answers like an independent server, except for the listed differences, and each of those
// occurs. Method: both get the same random operations on a few names.
func TestReference_GoNFS(t *testing.T) {
	const operations = 2500
	seen := make([]atomic.Bool, len(differences))
	t.Cleanup(func() {
		complete := !t.Failed()
		for i, d := range differences {
			if !seen[i].Load() && complete {
				t.Errorf("this difference has not occurred: %+v", d)
			}
		}
	})
	seeds.Each(t, 1, 3, func(t *testing.T, seed uint64) {
		random, tree, dir := rand.New(rand.NewPCG(seed, 0)), t.TempDir(), ""
		gateway, reference := mountGateway(t, 0), mountReference(t, tree, 0)
		for step := range operations {
			if dir == "" {
				dir = fmt.Sprint("from", step)
				for _, m := range []mounted{gateway, reference} {
					if _, err := m.MkDir(t.Context(), m.root, dir, 0o755); err != nil {
						t.Fatal(err)
					}
				}
			}
			op := chooseOp(random, dir)
			object := kindAt(filepath.Join(tree, op.path))
			ours, sentHere := gateway.do(t, op)
			theirs, sentThere := reference.do(t, op)
			if ours == theirs && sentHere == sentThere {
				continue
			}
			i := slices.IndexFunc(differences, func(d difference) bool {
				return d.proc == op.proc && (d.object == "" || d.object == object) &&
					slices.Contains(d.ours, ours.status) && slices.Contains(d.theirs, theirs.status)
			})
			if i < 0 || sentHere != sentThere {
				t.Fatalf("step %d: %s on %s, %+v:\nthe gateway: %+v\ngo-nfs: %+v", step, op.proc, object, op, ours, theirs)
			}
			seen[i].Store(true)
			if ours.status == nfs.NFSStatusOk || theirs.status == nfs.NFSStatusOk {
				dir = "" // the two trees may differ now
			}
		}
	})
}

// BenchmarkReference gives both servers the same requests over one connection. The gateway's volume is in memory,
// and go-nfs's files are in the page cache. The delay stands for replication.
func BenchmarkReference(b *testing.B) {
	for _, c := range []struct {
		name         string
		bytes, depth int
		delay        time.Duration
	}{{"4KiB/depth=1", 4096, 1, 0}, {"4KiB/depth=16", 4096, 16, 0}, {"4KiB/depth=16/delay=1ms", 4096, 16, time.Millisecond}, {"256KiB/depth=4", 256 << 10, 4, 0}} {
		b.Run(c.name+"/gateway", func(b *testing.B) { benchmarkWrites(b, mountGateway(b, c.delay), c.bytes, c.depth) })
		b.Run(c.name+"/go-nfs", func(b *testing.B) { benchmarkWrites(b, mountReference(b, b.TempDir(), c.delay), c.bytes, c.depth) })
	}
}

func benchmarkWrites(b *testing.B, m mounted, bytes, depth int) {
	file, err := m.Create(b.Context(), m.root, "image", 0o644)
	if err != nil {
		b.Fatal(err)
	}
	data := []byte(strings.Repeat("x", bytes))
	var issued atomic.Int64
	var writers sync.WaitGroup
	b.ResetTimer()
	for i := range depth {
		writers.Go(func() {
			for issued.Add(1) <= int64(b.N) {
				if _, _, err := m.Write(b.Context(), file, uint64(i*bytes), data, nfs3.FileSync); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "writes/s")
}
