package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/willscott/go-nfs"

	"trinas/nfsgw/nfs3"
	"trinas/test/lab"
)

// turnTime is how long one program works before it is another one's turn: shorter than what a machine's pace takes to change.
const turnTime = 250 * time.Millisecond

// work is one kind of request that the programs are compared by (-against).
type work struct {
	name  string
	depth int
	once  func(ctx context.Context, r *rival, n uint64) error // request number n
}

// onSecondary ends the name of a work for which the primary is on another node than the client.
const onSecondary = ", on a secondary"

func works() []work {
	write := func(size int, flushEvery uint64) func(context.Context, *rival, uint64) error {
		return func(ctx context.Context, r *rival, n uint64) error {
			_, _, err := r.nfs.Write(ctx, r.file, n*81001%(turnsFileBytes/uint64(size))*uint64(size), r.data[:size], nfs3.Unstable)
			if err == nil && n%flushEvery == 0 {
				_, err = r.nfs.Commit(ctx, r.file)
			}
			return err
		}
	}
	read := func(ctx context.Context, r *rival, n uint64) error {
		_, _, err := r.nfs.Read(ctx, r.file, n*81001%(turnsFileBytes/4096)*4096, 4096)
		return err
	}
	return []work{
		{"SETATTR, depth 1", 1, func(ctx context.Context, r *rival, n uint64) error {
			mode := uint32(n) & 0o777
			var res nfs3.WccRes
			return r.nfs.Call(ctx, nfs.NFSProcedureSetAttr, &nfs3.SetAttrArgs{FH: r.file, Set: nfs3.SetAttrs{Mode: &mode}}, &res)
		}},
		{"CREATE and REMOVE, depth 1", 1, func(ctx context.Context, r *rival, n uint64) error {
			if _, err := r.nfs.Create(ctx, r.root, "new", 0o644); err != nil {
				return err
			}
			return r.nfs.Remove(ctx, r.root, "new")
		}},
		{"4 KiB write, depth 1, flush each", 1, write(4096, 1)},
		{"4 KiB write, depth 16, flush every 16", 16, write(4096, 16)},
		{"4 KiB write, depth 16" + onSecondary, 16, write(4096, 16)},
		{"1 MiB write, depth 4", 4, write(1<<20, 16)},
		{"4 KiB read, depth 1", 1, read},
		{"4 KiB read, depth 16", 16, read},
	}
}

const turnsFileBytes = 64 << 20

// rival is a program that takes turns with others: three agents, all the time, and a client.
type rival struct {
	*server
	binary     string
	lab        *lab.Lab
	nfs        *nfs3.Client
	root, file []byte
	data       []byte
	number     atomic.Uint64 // of the last request
}

// turn is what a program did in one of its turns.
type turn struct {
	requests int64
	took     time.Duration
	cpu      time.Duration // of all agents
}

func (t turn) perSecond() float64 { return float64(t.requests) / t.took.Seconds() }

func (t turn) plus(next turn) turn {
	return turn{requests: t.requests + next.requests, took: t.took + next.took, cpu: t.cpu + next.cpu}
}

// playRound gives each program two turns, the second in reverse order, and returns their sums. A turn
// also pays for the background work of the previous one, so a single order would favour a program.
func playRound(programs int, play func(program int) (turn, error)) ([]turn, error) {
	sums := make([]turn, programs)
	for n := range 2 * programs {
		program := min(n, 2*programs-1-n)
		t, err := play(program)
		if err != nil {
			return nil, err
		}
		sums[program] = sums[program].plus(t)
	}
	return sums, nil
}

// takeTurns compares programs, s.binary before all others, and prints how they did. Their agents are all up all the while.
func takeTurns(ctx context.Context, s settings, out io.Writer) (err error) {
	var rivals []*rival
	defer func() {
		for _, r := range rivals {
			err = errors.Join(err, r.close())
		}
	}()
	for i, binary := range append([]string{s.binary}, s.otherBuilds()...) {
		r, err := startRival(ctx, s, binary, fmt.Sprint("r", i))
		if err != nil {
			return fmt.Errorf("%s: %w", binary, err)
		}
		rivals = append(rivals, r)
	}
	fmt.Fprintf(out, "%d rounds with two turns of %s each; speed is the median of the rounds' ratios to the first program's\n%-40s%10s%21s%8s  program\n",
		s.rounds, turnTime, "", "per s", "speed", "CPU µs")
	for _, k := range works() {
		if !s.pattern.MatchString(k.name) {
			continue
		}
		turns := make([][]turn, len(rivals))
		for round := range s.rounds + 1 {
			sums, err := playRound(len(rivals), func(i int) (turn, error) {
				t, err := rivals[i].turn(ctx, k)
				if err != nil {
					return t, fmt.Errorf("%s: %s: %w", rivals[i].binary, k.name, err)
				}
				return t, nil
			})
			if err != nil {
				return err
			}
			for i, sum := range sums {
				if round > 0 { // the first warms up
					turns[i] = append(turns[i], sum)
				}
			}
		}
		for i, r := range rivals {
			var ratios, speeds []float64
			var sum turn
			for n, t := range turns[i] {
				ratios = append(ratios, t.perSecond()/turns[0][n].perSecond())
				speeds = append(speeds, t.perSecond())
				sum = sum.plus(t)
			}
			fmt.Fprintf(out, "%-40s%10.0f%21s%8.0f  %s\n", k.name, middle(speeds), spreadOf(ratios),
				float64(sum.cpu.Microseconds())/float64(sum.requests), r.binary)
		}
	}
	return nil
}

func startRival(ctx context.Context, s settings, binary, name string) (r *rival, err error) {
	r = &rival{binary: binary, data: make([]byte, 1<<20)}
	if r.lab, err = lab.Open(ctx, lab.Options{Binary: binary, Dir: s.dir, Nodes: 3, Name: name}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.close())
		}
	}()
	for i := range r.data {
		r.data[i] = byte(i*7 + i>>8 | 1)
	}
	ready, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if r.server, err = startCluster(ready, r.lab); err != nil {
		return nil, err
	}
	if r.nfs, err = r.lab.Nodes[0].DialNFS(ctx); err != nil {
		return nil, err
	}
	if r.root, err = r.nfs.Mnt(ctx, "/"+volume); err != nil {
		return nil, err
	}
	if r.file, err = r.nfs.Create(ctx, r.root, imageName, 0o644); err != nil {
		return nil, err
	}
	for mib := range uint64(warmMiB) {
		if _, _, err := r.nfs.Write(ctx, r.file, mib<<20%turnsFileBytes, r.data, nfs3.Unstable); err != nil {
			return nil, err
		}
	}
	return r, r.ready(ctx)
}

func (r *rival) close() error {
	if r.nfs != nil {
		_ = r.nfs.Close() // what it did has been answered
	}
	if err := r.lab.Close(); err != nil {
		return err
	}
	return r.lab.Remove()
}

// turn has the program work for turnTime.
func (r *rival) turn(ctx context.Context, k work) (turn, error) {
	primary := r.lab.Nodes[0]
	if strings.HasSuffix(k.name, onSecondary) {
		primary = r.lab.Nodes[1]
	}
	if err := r.lab.SetPrimary(ctx, volume, primary); err != nil {
		return turn{}, err
	}
	before, err := r.processorTime()
	if err != nil {
		return turn{}, err
	}
	began := time.Now()
	errs := make([]error, k.depth)
	var done atomic.Int64
	var all sync.WaitGroup
	for i := range k.depth {
		all.Go(func() {
			for time.Since(began) < turnTime && errs[i] == nil {
				errs[i] = k.once(ctx, r, r.number.Add(1))
				done.Add(1)
			}
		})
	}
	all.Wait()
	took := time.Since(began)
	after, err := r.processorTime()
	if err := errors.Join(append(errs, err)...); err != nil {
		return turn{}, err
	}
	return turn{requests: done.Load(), took: took, cpu: after - before}, nil
}
