package inside

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	clusterDir = tablesDir + "/postgres" // its WAL is in dataDir
	serverLog  = "/tmp/postgres.log"

	// The workload is paced, so that emulated guests leave CPU time for the agents.
	commitPause           = 100 * time.Millisecond
	transactionsPerSecond = 20

	benchClients = 2
	benchRound   = 50 // transactions of each client
)

// countQuery returns the ledger's rows, its highest number, pgbench's transactions, and whether its
// tables agree. Each transaction adds the same amount to all four.
const countQuery = `
select (select count(*) from ledger), (select coalesce(max(id), 0) from ledger), count(*),
  coalesce(sum(delta), 0) = all (array[(select sum(abalance) from pgbench_accounts),
    (select sum(tbalance) from pgbench_tellers), (select sum(bbalance) from pgbench_branches)])
from pgbench_history`

// database is the cluster that database.sh has created. Its counters are "commits", the rows of a table
// that gets one row per commit, and "transactions", those of pgbench.
type database struct {
	owner                 *syscall.Credential
	commits, transactions uint64
}

func (d *database) findOwner() error {
	u, err := user.Lookup("postgres")
	if err != nil {
		return err
	}
	uid, uidErr := strconv.ParseUint(u.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(u.Gid, 10, 32)
	d.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return errors.Join(uidErr, gidErr)
}

func (d *database) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), "PGDATA="+clusterDir, "PGHOST=/tmp", "PGCTLTIMEOUT=600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: d.owner}
	return cmd
}

func (d *database) psql(args ...string) *exec.Cmd {
	return d.command("psql", append([]string{"-X", "-q", "-A", "-t", "-F", " ", "-v", "ON_ERROR_STOP=1"}, args...)...)
}

// run runs commands until one fails.
func (d *database) run(commands ...*exec.Cmd) error {
	for _, cmd := range commands {
		if _, err := output(cmd); err != nil {
			return withServerLog(err)
		}
	}
	return nil
}

func withServerLog(err error) error {
	log, _ := os.ReadFile(serverLog) // there is none before the first start
	return fmt.Errorf("%w; the server's log ends with: %s", err, tail(log))
}

func (d *database) start() error {
	// After a power failure, another process may have the number that this file names.
	if err := errors.Join(d.findOwner(), os.RemoveAll(clusterDir+"/postmaster.pid")); err != nil {
		return err
	}
	return d.run(d.command("pg_ctl", "start", "-l", serverLog))
}

func (d *database) open() error {
	if err := d.start(); err != nil {
		return err
	}
	out, err := output(d.psql("-c", countQuery))
	if err != nil {
		return withServerLog(err)
	}
	var highest uint64
	var balanced bool
	switch _, err := fmt.Sscan(out, &d.commits, &highest, &d.transactions, &balanced); {
	case err != nil:
		return fmt.Errorf("psql has printed %q: %w", out, err)
	case d.commits != highest:
		return fmt.Errorf("the table ledger has %d of the commits 1 to %d", d.commits, highest)
	case !balanced:
		return errors.New("the balances of pgbench's tables differ")
	}
	fmt.Println(Found, "commits", d.commits)
	fmt.Println(Found, "transactions", d.transactions)
	return nil
}

func (d *database) loops() []func() error { return []func() error{d.commit, d.bench} }

// commit inserts numbered rows. psql echoes a number only after its commit has returned.
func (d *database) commit() error {
	cmd := d.psql()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return err
	}
	for echoes := bufio.NewScanner(out); ; time.Sleep(commitPause) {
		d.commits++
		_, err := fmt.Fprintf(in, "insert into ledger values (%d);\n\\echo %[1]d\n", d.commits)
		if err != nil || !echoes.Scan() {
			err = errors.Join(err, cmd.Wait())
			return withServerLog(fmt.Errorf("commit %d: %v: %s", d.commits, err, &stderr))
		}
		fmt.Println(Durable, "commits", echoes.Text())
	}
}

func (d *database) bench() error {
	const total = benchClients * benchRound
	for {
		out, err := output(d.command("pgbench", "-n", "-M", "prepared", "-c", fmt.Sprint(benchClients),
			"-t", fmt.Sprint(benchRound), "-R", fmt.Sprint(transactionsPerSecond)))
		if err != nil {
			return withServerLog(err)
		}
		if !strings.Contains(out, fmt.Sprintf("processed: %d/%[1]d", total)) {
			return fmt.Errorf("pgbench has left out transactions: %s", out)
		}
		d.transactions += total
		fmt.Println(Durable, "transactions", d.transactions)
		if err := dropCache(); err != nil {
			return err
		}
	}
}

func (d *database) stop() error { return d.run(d.command("pg_ctl", "stop")) }

func (d *database) check() error {
	return d.run(d.command("pg_amcheck", "--heapallindexed", "--parent-check", "postgres"),
		d.command("pg_ctl", "stop"), d.command("pg_checksums", "--check"))
}
