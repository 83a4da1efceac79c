// Command bench measures what replication costs: three agents on this machine, and in the same run
// nfs-ganesha that exports a plain folder of the same disk, and another that exports a GlusterFS volume
// of three copies. All do real syncs. One part has QEMU's
// NFS client work on a disk image (qemu-img bench with cache none), another a Linux kernel's on a
// source tree and a file. The long one has several guests write for a minute and more.
// The ceph part compares trinas with Ceph RBD, and measures the fairness between guests.
// The ordinary part compares them with slow ports, and the users part with the programs that users run.
// The scale part measures large volumes, without the other servers.
//
// It must never compare runs of different conditions: all servers stay up, turns alternate, the
// median counts.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"syscall"
	"time"

	"trinas/test/lab"
)

const (
	ourName   = "trinas"
	volume    = "bench"
	imageName = "disk.img"
)

// Values of settings.client.
const (
	clientAll      = "all"
	clientQEMU     = "qemu"
	clientKernel   = "kernel"
	clientLong     = "long"
	clientCeph     = "ceph"
	clientOrdinary = "ordinary" // not included in clientAll
	clientUsers    = "users"    // not included in clientAll
	clientScale    = "scale"    // not included in clientAll
)

// settings is what the flags say.
type settings struct {
	binary     string
	dir        string
	jsonFile   string
	guardFile  string
	imageBytes int64
	seconds    float64 // of each run
	rounds     int     // of which the median counts
	client     string  // clientAll, or the one whose part runs alone
	quick      bool
	gluster    bool
	pattern    *regexp.Regexp // the patterns and trials to run
	longBytes  int64          // of the long part's image
	longTime   time.Duration  // of its sustained writes
	against    string         // other programs than binary, to take turns with
	before     string         // a program that writes large data twice; "": binary is told to
	shrink     int64          // the divisor of the scale part's sizes
	systems    string         // the columns of the users part, separated by commas
	slow       int            // how many times the users part slows down SSDs and ports
}

func main() { os.Exit(run()) }

func run() int {
	var s settings
	flag.StringVar(&s.binary, "binary", "build/trinas", "the trinas program")
	flag.StringVar(&s.dir, "dir", "", "where data go: a folder on the disk to measure (default /var/tmp)")
	flag.StringVar(&s.jsonFile, "json", "", "write the figures to this file, too")
	flag.StringVar(&s.guardFile, "guard", "", "compare the ratios with those of the run in this file, which is made by the first run; fail when one is worse twice")
	flag.Float64Var(&s.seconds, "seconds", 4, "length of each run")
	flag.IntVar(&s.rounds, "rounds", 3, "runs of each pattern and server, of which the median counts (the users part makes one)")
	flag.StringVar(&s.client, "client", clientAll, "run only one part: qemu or kernel, by its client, or long, ceph, ordinary, users or scale (all leaves out the last three)")
	flag.BoolVar(&s.gluster, "gluster", true, "have GlusterFS (replica 3, behind nfs-ganesha) run QEMU's patterns too")
	only := flag.String("pattern", "", "run only the patterns, works, long trials and rows whose name matches this regular expression")
	mib := flag.Int64("image", 1024, "size of the image in MiB")
	longMiB := flag.Int64("long-image", 8192, "size of the long part's image in MiB: of which seven copies are made, without GlusterFS four")
	flag.DurationVar(&s.longTime, "long-time", time.Minute, "length of the sustained writes, and of each turn of the rows steady")
	flag.StringVar(&s.against, "against", "", "take turns with other builds of trinas (paths, separated by commas), -rounds each, and measure nothing else; with -client ceph or ordinary they join that part")
	flag.StringVar(&s.before, "before", "", "the build that the long part compares restores with (default: this one, with log.large_once off)")
	flag.Int64Var(&s.shrink, "shrink", 1, "divide the sizes of the scale part by this, for a trial run (-quick: by 32)")
	flag.StringVar(&s.systems, "systems", allColumns, "the columns of the users part")
	flag.IntVar(&s.slow, "slow", 4, "slow down the SSDs and ports of the users part by this factor, except for reads")
	flag.BoolVar(&s.quick, "quick", false, "one round of 1 s each on 256 MiB and 500 files: to see that it works")
	flag.Parse()
	if s.quick {
		s.seconds, s.rounds, *mib, *longMiB, s.longTime = 1, 1, 256, 512, 5*time.Second
		s.shrink = max(s.shrink, 32)
	}
	s.imageBytes, s.longBytes = *mib<<20, *longMiB<<20
	var err error
	if s.pattern, err = regexp.Compile(*only); err != nil {
		return fail(fmt.Errorf("-pattern: %w", err))
	}
	if err := s.check(); err != nil {
		return fail(err)
	}
	// Ganesha opens files by handle, which no user namespace allows (open_by_handle_at(2)).
	if os.Geteuid() != 0 && s.client != clientScale {
		return fail(errors.New("make bench needs root: nfs-ganesha's VFS does"))
	}
	if status, done, err := lab.Private(); err != nil {
		return fail(err)
	} else if done {
		return status
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if s.client == clientUsers {
		if err := measureUsers(ctx, s, os.Stdout); err != nil {
			return fail(err)
		}
		return 0
	}
	if s.against != "" && s.client != clientCeph && s.client != clientOrdinary {
		if err := takeTurns(ctx, s, os.Stdout); err != nil {
			return fail(err)
		}
		return 0
	}
	part := measure
	switch s.client {
	case clientScale:
		part = measureScale
	case clientCeph:
		part = measurePeers
	case clientOrdinary:
		part = measureOrdinary
	case clientAll:
		part = measureAll
	}
	result, failure := part(ctx, s)
	if result == nil {
		return fail(failure)
	}
	result.print(os.Stdout)
	if s.jsonFile != "" {
		if err := result.save(s.jsonFile); err != nil {
			return fail(err)
		}
	}
	if failure != nil {
		return fail(failure)
	}
	if s.guardFile != "" {
		if err := result.guardTwice(s.guardFile, os.Stdout, func() (*figures, error) { return part(ctx, s) }); err != nil {
			return fail(err)
		}
	}
	return 0
}

// length is that of one run.
func (s settings) length() time.Duration { return time.Duration(s.seconds * float64(time.Second)) }

func (s settings) check() error {
	switch {
	case s.imageBytes < 64<<20 || s.longBytes < 64<<20:
		return errors.New("-image, -long-image: at least 64 MiB")
	case s.seconds < 0.1 || s.seconds > 600:
		return errors.New("-seconds: between 0.1 and 600")
	case !slices.Contains([]string{clientAll, clientQEMU, clientKernel, clientLong, clientCeph, clientOrdinary, clientUsers, clientScale}, s.client):
		return fmt.Errorf("-client is %q: must be all, qemu, kernel, long, ceph, ordinary, users or scale", s.client)
	case s.rounds < 1 || s.rounds > 100:
		return errors.New("-rounds: between 1 and 100")
	case s.shrink < 1 || s.shrink > 256:
		return errors.New("-shrink: between 1 and 256")
	case s.client == clientScale && (s.guardFile != "" || s.against != ""):
		return errors.New("-guard and -against do not apply to -client scale")
	case s.client == clientScale:
		return lab.Need("ip", "qemu-io", "ping")
	case s.slow < 1 || s.slow > 10:
		return errors.New("-slow: between 1 and 10")
	case s.client == clientUsers && (s.guardFile != "" || s.against != "" || s.jsonFile != ""):
		return errors.New("-guard, -against and -json do not apply to -client users")
	case s.client == clientUsers: // without Ceph or PostgreSQL, only their cells are missing
		return lab.Need("ip", "tc", "losetup", "mkfs.ext4", "qemu-img", "qemu-nbd", "fio")
	case s.client == clientOrdinary:
		return lab.Need("ip", "tc", "losetup", "mkfs.ext4", "qemu-img", "fio", "ceph", "ceph-mon", "ceph-osd", "rbd")
	}
	if s.client == clientCeph || s.client == clientAll {
		if err := lab.Need("ip", "qemu-img", "fio", "ceph", "ceph-mon", "ceph-osd", "rbd"); err != nil || s.client == clientCeph {
			return err
		}
	}
	if s.withGluster() {
		if err := lab.Need("glusterd", "gluster"); err != nil {
			return err
		}
	}
	return lab.Need("ip", "qemu-img", "ganesha.nfsd", "rpcbind", "mount", "linux.uml", "unshare", "bash", "fio", "mkfs.ext4")
}

// withGluster: the kernel's part has no use for it.
func (s settings) withGluster() bool { return s.gluster && s.client != clientKernel }

func fail(err error) int {
	fmt.Fprintln(os.Stderr, "bench:", err)
	return 1
}

// measureAll runs the ceph part last, when the other servers have stopped.
func measureAll(ctx context.Context, s settings) (*figures, error) {
	all, err := measure(ctx, s)
	if err != nil {
		return all, err
	}
	peers, err := measurePeers(ctx, s)
	if peers != nil {
		all.Long = append(all.Long, peers.Long...)
		all.Peers, all.Fairness, all.Limits = peers.Peers, peers.Fairness, peers.Limits
	}
	return all, err
}

// measure starts both servers, has both clients work on them and stops them. On failure the folder
// stays.
func measure(ctx context.Context, s settings) (figures *figures, err error) {
	// OpenNFS: the kernel that is a client is not on a node.
	l, err := lab.Open(ctx, lab.Options{Binary: s.binary, Dir: s.dir, Nodes: 3, OpenNFS: true})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, l.Close()); err != nil {
			err = fmt.Errorf("%w\nlogs are in %s", err, l.Dir)
			return
		}
		err = l.Remove()
	}()
	ours, err := startCluster(ctx, l)
	if err != nil {
		return nil, err
	}
	peer, err := startGanesha(ctx, l, "ganesha", "")
	if err != nil {
		return nil, err
	}
	defer peer.close()

	b := &bench{settings: s, ours: ours, peer: peer, scratch: l.Dir, started: time.Now()}
	if s.withGluster() {
		if b.gluster, err = startGluster(ctx, l); err != nil {
			return nil, err
		}
		defer b.gluster.close()
	}
	if b.takes(clientKernel) {
		if b.synced, err = startGanesha(ctx, l, "synced", syncedPrepare); err != nil {
			return nil, err
		}
		defer b.synced.close()
	}
	return b.run(ctx, l)
}
