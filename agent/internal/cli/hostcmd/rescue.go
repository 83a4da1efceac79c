package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
	"trinas/agent/rescue"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/text"
)

// rescueFlags are what all rescue commands take.
type rescueFlags struct {
	*Commands
	opt        rescue.Options
	configPath string
}

func (c *Commands) RescueCommand() *cobra.Command {
	f := &rescueFlags{Commands: c}
	cmd := &cobra.Command{
		Use:   "rescue",
		Short: "Read a stopped node's data without a cluster or an agent",
		Long: `Reads the data directory of a node whose agent is stopped. The directory is never changed, and may
be mounted read-only.

You see the writes that the node knew to be committed, and later log entries that it may have
applied. A node that was behind may have less than the cluster had.

A volume whose checkpoint or table file is damaged is salvaged. If an intact older table and the log
restore everything, there is only a warning. Otherwise you get the names that can be recovered, and
the data without a name in the directory lost+found. Nothing in such a volume is verified: listing
or copying its files ends with an exit status that is not 0, and it is not served.

DATADIR may be this host's data_dir, by default /var/lib/trinas, even if --data-dir or "trinas node
move-data" has put the data elsewhere. The command then reads that directory, and says so.

The node's named pools are read too, and those that are missing are named. If a pool's disk is
mounted elsewhere now, add --pool-dir. If the data directory is lost, DATADIR may be the directory
of a pool. Its volumes are then read as with --without-log.`,
		Example: `  trinas rescue list /var/lib/trinas
  trinas rescue copy /var/lib/trinas vms/images/100 /mnt/backup`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	flags := cmd.PersistentFlags()
	flags.BoolVar(&f.opt.Uncommitted, "uncommitted", false, "also replay log entries that are not known to be committed")
	flags.BoolVar(&f.opt.WithoutLog, "without-log", false, "read the last checkpoints alone (for a damaged log)")
	flags.StringVar(&f.opt.Scratch, "scratch", "", "`directory` for temporary data (default: $TMPDIR or /tmp)")
	flags.StringVar(&f.configPath, "config", config.Path, "configuration `file`, which names this host's data directory")
	f.opt.Pools = &rescue.PoolSearch{}
	flags.StringArrayVar(&f.opt.Pools.Paths, "pool-dir", nil, "`directory` at which a pool's disk is mounted now (may be repeated)")
	cmd.MarkFlagsMutuallyExclusive("uncommitted", "without-log")
	cmd.AddCommand(f.listCommand(), f.copyCommand(), f.serveCommand())
	return cmd
}

// open opens the data directory and warns of everything that is not shown.
func (f *rescueFlags) open(dir string) (*rescue.Store, error) {
	f.opt.Log = slog.New(slog.NewTextHandler(f.ErrOut, &slog.HandlerOptions{Level: slog.LevelWarn}))
	s, err := rescue.Open(f.follow(dir), f.opt)
	if err != nil {
		return nil, err
	}
	if err := f.refusePoolInUse(s.PoolAlone); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	for _, p := range s.MissingPools {
		_ = f.ErrOut.Printf("trinas: %v\n", p)
	}
	for _, v := range s.Volumes() {
		f.warn(v, s.WithoutLog)
	}
	return s, nil
}

// refusePoolInUse fails if dir is the subdirectory of a pool that this host's agent uses. The agent locks
// only its data directory.
func (f *rescueFlags) refusePoolInUse(dir string) error {
	if dir == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), base.AskTimeout)
	defer cancel()
	st, err := f.Client().Status(ctx)
	if err != nil || st.Status == nil {
		return nil // a rescue must not depend on an agent
	}
	read, _ := os.Stat(dir) // nil is the same as no file
	for _, n := range st.Nodes {
		for _, p := range n.PoolList() {
			if n.ID != st.Node.ID || p.Unavailable != "" {
				continue
			}
			if used, err := os.Stat(filepath.Join(p.Path, filepath.Base(dir))); err == nil && os.SameFile(read, used) {
				return fmt.Errorf("%s is pool %s, which the agent uses: stop that first (systemctl stop trinas.socket trinas.service)", p.Path, p.Name)
			}
		}
	}
	return nil
}

// follow returns this host's data directory if dir is the configured one that it replaces, and is
// without data. Otherwise it returns dir: a rescue must not depend on the configuration.
func (f *rescueFlags) follow(dir string) string {
	choice, err := config.LoadChoice(f.configPath)
	if err != nil || !choice.Redirects() || filepath.Clean(dir) != filepath.Clean(choice.InsteadOf) {
		return dir
	}
	if _, err := replica.Inspect(disk.OS(dir)); !errors.Is(err, replica.ErrNoIdentity) {
		return dir
	}
	_ = f.ErrOut.Printf("trinas: %s holds no node: reading this host's data directory, %s\n", dir, choice.DataDir)
	return choice.DataDir
}

func (f *rescueFlags) warn(v *rescue.Volume, withoutLog bool) {
	if v.Unfinished {
		_ = f.ErrOut.Printf("trinas: volume %s: this node stopped in the middle of a resync: its files mix "+
			"bytes of different times; use another node's directory if there is one\n", v.Name)
	}
	if v.Err == nil && v.Salvage != nil {
		f.warnSalvaged(v)
	}
	switch {
	case errors.As(v.Err, new(rescue.MissingPool)):
		_ = f.ErrOut.Printf("trinas: volume %s is missing, because it is in pool %s\n", v.Name, v.Pool)
	case v.Err != nil:
		_ = f.ErrOut.Printf("trinas: volume directory %s cannot be read: %v; use another node's directory if there is one\n", v.Dir, v.Err)
	case v.Incomplete(): // the log was not replayed
	case withoutLog:
		_ = f.ErrOut.Printf("trinas: volume %s is shown as of its checkpoint at entry %d, without the log: "+
			"later writes are missing, or are in files whose sizes and names are older\n", v.Name, v.Checkpoint)
	default:
		f.warnUncommitted(v)
	}
}

func (f *rescueFlags) warnUncommitted(v *rescue.Volume) {
	switch shown := v.Applied - v.Committed; {
	case shown == 0:
	case f.opt.Uncommitted:
		_ = f.ErrOut.Printf("trinas: volume %s is shown with the log's last %d entries, which this node did not know to "+
			"be committed: the cluster may have dropped or replaced them\n", v.Name, shown)
	default:
		_ = f.ErrOut.Printf("trinas: volume %s is shown with %d entries that the log does not record as committed, because "+
			"this node may have applied them to its files already\n", v.Name, shown)
	}
	if hidden := v.Last - v.Applied; hidden > 0 {
		_ = f.ErrOut.Printf("trinas: volume %s: the log's last %d entries are not shown, since this node did not know "+
			"them to be committed. They may have been acknowledged: look at the other nodes' directories too, or add --uncommitted\n", v.Name, hidden)
	}
}

func (f *rescueFlags) listCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list DATADIR [VOLUME[/PATH]]",
		Short: "List the volumes in a data directory, or the files in a volume",
		Example: `  trinas rescue list /var/lib/trinas
  trinas rescue list /var/lib/trinas vms/images/100`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			s, err := f.open(args[0])
			if err != nil {
				return err
			}
			defer s.Close()
			if len(args) == 1 {
				return f.Print(term.Show(rescuedVolumes(s), RescueTable))
			}
			v, path, err := locate(s, args[1])
			if err != nil {
				return err
			}
			entries, err := v.List(path)
			if err != nil {
				return err
			}
			if err := f.Print(term.Show(entries, Listing)); err != nil {
				return err
			}
			return incompleteError(v)
		},
	}
}

// rescuedVolume is a line of trinas rescue list in JSON. Indexes are of the volume's log.
type rescuedVolume struct {
	Name       string `json:"name"`
	Dir        string `json:"dir"`
	Pool       string `json:"pool,omitempty"` // a named one
	Error      string `json:"error,omitempty"`
	Files      uint64 `json:"files"`
	UsedBytes  uint64 `json:"used_bytes"`
	Checkpoint uint64 `json:"checkpoint"`
	Committed  uint64 `json:"committed"`
	Last       uint64 `json:"last"`
	Shown      uint64 `json:"shown"`

	Salvage *rescue.Salvage `json:"salvage,omitempty"`
}

func rescuedVolumes(s *rescue.Store) []rescuedVolume {
	out := []rescuedVolume{}
	for _, v := range s.Volumes() {
		r := rescuedVolume{Name: v.Name, Dir: v.Dir, Pool: v.Pool, Files: v.Files, UsedBytes: v.UsedBytes,
			Checkpoint: v.Checkpoint, Committed: v.Committed, Last: v.Last, Shown: v.Applied, Salvage: v.Salvage}
		if v.Err != nil {
			r.Error = v.Err.Error()
		}
		out = append(out, r)
	}
	return out
}

func RescueTable(volumes []rescuedVolume) string {
	pools := base.PoolColumn(slices.ContainsFunc(volumes, func(v rescuedVolume) bool { return v.Pool != "" }))
	w := term.NewTable("VOLUME", "FILES", "USED", "CHECKPOINT", "COMMITTED", "LAST", "SHOWN"+pools.Cell("POOL"))
	for _, v := range volumes {
		if v.Error != "" {
			w.Printf("%s\tcannot be read\n", v.Dir)
			continue
		}
		if v.Salvage != nil && !v.Salvage.Complete {
			w.Printf("%s\t%d\t%s\tsalvaged in part\n", v.Name, v.Files, text.Bytes(v.UsedBytes))
			continue
		}
		w.Printf("%s\t%d\t%s\t%d\t%d\t%d\t%d%s\n", v.Name, v.Files, text.Bytes(v.UsedBytes),
			v.Checkpoint, v.Committed, v.Last, v.Shown, pools.Cell(cmp.Or(v.Pool, replica.DefaultPool)))
	}
	return w.String()
}

// Listing is what ls -l would print.
func Listing(entries []rescue.Entry) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 1, ' ', 0)
	for _, e := range entries {
		name := e.Name
		if e.Target != "" {
			name += " -> " + e.Target
		}
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%s\t%s\n", e.Mode, e.Links, e.UID, e.GID, e.SizeBytes, base.TimeText(e.Modified), name)
	}
	w.Flush()
	return b.String()
}

// locate finds VOLUME/PATH, or a Proxmox volume ID whose storage is named like its volume. A rescue
// does not depend on Proxmox's configuration.
func locate(s *rescue.Store, arg string) (*rescue.Volume, string, error) {
	name, path, _ := strings.Cut(strings.Trim(arg, "/"), "/")
	if strings.Contains(name, ":") {
		name, path, _ = strings.Cut(arg, ":")
		path = base.TypedPath(pve.Layout{}, path)
	}
	v, err := s.Volume(name)
	return v, string(text.ParseName(path)), err
}

func (f *rescueFlags) copyCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "copy DATADIR VOLUME[/PATH] DEST",
		Short: "Copy a file or a directory out of a data directory",
		Long: `Copies a file, or a directory with all its content, to DEST. If DEST is a directory, the copy goes
into it. Zeros become holes. Modes and times are kept, and for root also owners. Nothing is
overwritten. The path to DEST must not contain a symbolic link, because an earlier copy may have
brought one that a user of the volume chose.

A damaged file does not stop the copy. If only part of it can be read, that part is saved under a
name that ends in .damaged, with zeros for the rest. An unreadable sector costs one block of 4 KiB.
Data with a wrong or unreadable checksum, and the files of a replica with an unfinished resync or a
partly salvaged table, are copied as they are. In all these cases the command lists the files and
byte ranges, and the exit status is not 0.`,
		Example: `  trinas rescue copy /var/lib/trinas vms/images/100/vm-100-disk-0.raw /mnt/backup`,
		Args:    cobra.ExactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := f.open(args[0])
			if err != nil {
				return err
			}
			defer s.Close()
			v, path, err := locate(s, args[1])
			if err != nil {
				return err
			}
			began := time.Now()
			progress := f.progress()
			cp := &rescue.Copier{Volume: v, Progress: progress.show, Skipped: func(name, reason string) {
				progress.end()
				_ = f.ErrOut.Printf("trinas: %s is left out: %s\n", name, reason)
			}, Damaged: func(name, reason string) {
				progress.end()
				_ = f.ErrOut.Printf("trinas: %s cannot be read whole: %s\n", name, reason)
			}}
			err = cp.Copy(cmd.Context(), path, args[2])
			progress.end()
			if err != nil {
				return err
			}
			return f.reportCopy(cp, time.Since(began))
		},
	}
}

// reportCopy prints the outcome of a copy. It fails if there is any sign of damage.
func (f *rescueFlags) reportCopy(cp *rescue.Copier, took time.Duration) error {
	why := "they do not match their checksums"
	if cp.Volume.Unfinished {
		why = "the replica's resync is unfinished"
	}
	if cp.Volume.Incomplete() {
		why = "the volume's table is damaged"
	}
	for _, d := range cp.Doubtful {
		if len(d.Unverified) > 0 {
			_ = f.ErrOut.Printf("trinas: %s: %s may be wrong: %s\n", d.Path, d.Unverified, why)
		}
		if len(d.Unchecked) > 0 && cp.Volume.ChecksumsUnreadable() {
			_ = f.ErrOut.Printf("trinas: %s: %s may be wrong: the disk cannot read their checksums\n", d.Path, d.Unchecked)
		} else if len(d.Unchecked) > 0 {
			_ = f.ErrOut.Printf("trinas: %s: %s may be wrong too: they have no checksums\n", d.Path, d.Unchecked)
		}
	}
	if cp.UncheckedBytes > 0 {
		_ = f.ErrOut.Printf("trinas: %s of the copy had no checksums, so damage there would not show\n", text.Bytes(cp.UncheckedBytes))
	}
	words := fmt.Sprintf("Copied %d files, %s, in %s.\n", cp.Files, text.Bytes(cp.DataBytes), took.Round(time.Millisecond))
	if cp.SkippedFiles > 0 {
		words += fmt.Sprintf("Left out %d files.\n", cp.SkippedFiles)
	}
	result := map[string]any{"files": cp.Files, "bytes": cp.DataBytes, "skipped": cp.SkippedFiles, "damaged": cp.DamagedFiles,
		"doubtful": append([]rescue.DoubtfulFile{}, cp.Doubtful...), "unchecked_bytes": cp.UncheckedBytes}
	if cp.Volume.Salvage != nil {
		result["salvage"] = cp.Volume.Salvage
	}
	if err := f.Print(term.Result{Value: result, Text: func() string { return words }}); err != nil {
		return err
	}
	next := "use another node's directory if there is one"
	if cp.Volume.Applied < cp.Volume.Last {
		next = "add --uncommitted, or " + next
	}
	switch {
	case cp.DamagedFiles > 0:
		return fmt.Errorf("%d files cannot be read whole: the readable parts are saved under their names plus %s, with zeros for the rest; %s",
			cp.DamagedFiles, rescue.DamagedSuffix, next)
	case cp.Volume.Incomplete():
		return incompleteError(cp.Volume)
	case len(cp.Doubtful) > 0:
		return fmt.Errorf("%d files were copied with bytes that may be wrong; %s", len(cp.Doubtful), next)
	}
	return nil
}

// progressLine is one line on a terminal that is written over and over; elsewhere nothing.
type progressLine struct {
	out   *term.Screen // nil: nowhere
	last  time.Time
	shown bool
}

func (f *rescueFlags) progress() *progressLine {
	if f.JSON || !f.ErrOut.IsTerminal {
		return &progressLine{}
	}
	return &progressLine{out: f.ErrOut}
}

func (p *progressLine) show(name string, done, size uint64) {
	if p.out == nil || time.Since(p.last) < 200*time.Millisecond {
		return
	}
	p.last, p.shown = time.Now(), true
	p.out.Control(term.ClearLine)
	_ = p.out.Printf("%3.0f %%  %s of %s  %s", base.Percent(done, size), text.Bytes(done), text.Bytes(size), name)
}

func (p *progressLine) end() {
	if p.shown {
		p.out.Control(term.ClearLine)
		p.shown = false
	}
}

// rescuePort is the default port of trinas rescue serve.
const rescuePort = "20490"

func (f *rescueFlags) serveCommand() *cobra.Command {
	var listen string
	var anyPort bool
	cmd := &cobra.Command{
		Use:   "serve DATADIR",
		Short: "Serve a data directory read-only over NFS",
		Long: `Serves the volumes in a data directory read-only over NFS, until it is interrupted.

A read fails if it includes a block that the disk cannot read. At its end the command lists those
blocks, and its exit status is then not 0.`,
		Example: `  trinas rescue serve /var/lib/trinas`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := f.open(args[0])
			if err != nil {
				return err
			}
			defer s.Close()
			l, err := net.Listen("tcp", config.CompleteAddress(listen, rescuePort))
			if cause, ok := errors.AsType[*net.OpError](err); ok {
				err = cause.Err
			}
			if err != nil {
				return fmt.Errorf("--listen %s: %w: give a free address as IP:port or :port", listen, err)
			}
			if err := f.Print(term.Show(served(s, l.Addr()), ServedText)); err != nil {
				return err
			}
			err = s.Serve(cmd.Context(), l, rescue.ServeOptions{PrivilegedPorts: !anyPort})
			return errors.Join(err, f.reportRefused(s))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:"+rescuePort, "`address` and port to listen on")
	cmd.Flags().BoolVar(&anyPort, "any-port", false, "serve clients from source ports above 1023 too: any local user can then read everything")
	return cmd
}

// reportRefused lists the blocks that clients could not read. It fails if there are any.
func (f *rescueFlags) reportRefused(s *rescue.Store) error {
	files := 0
	for _, v := range s.Volumes() {
		for _, d := range v.Refused() {
			files++
			_ = f.ErrOut.Printf("trinas: %s/%s: %s cannot be read\n", v.Name, d.Path, d.Lost)
		}
	}
	if files > 0 {
		return fmt.Errorf("clients could not read parts of %d files: trinas rescue copy saves the rest of them; use another node's directory if there is one", files)
	}
	return nil
}

// servedVolumes says how to mount what is served.
type servedVolumes struct {
	Address string   `json:"address"`
	Mount   []string `json:"mount"` // a command for each volume
}

func served(s *rescue.Store, addr net.Addr) servedVolumes {
	host, port, _ := net.SplitHostPort(addr.String()) // a TCP listener's address has both
	out := servedVolumes{Address: addr.String(), Mount: []string{}}
	for _, v := range s.Volumes() {
		if v.Servable() {
			out.Mount = append(out.Mount, fmt.Sprintf("mount -t nfs -o ro,vers=3,proto=tcp,mountproto=tcp,nolock,port=%s,mountport=%s %s:/%s /mnt",
				port, port, host, v.Name))
		}
	}
	return out
}

func ServedText(s servedVolumes) string {
	var b strings.Builder
	for _, command := range s.Mount {
		fmt.Fprintln(&b, command)
	}
	return b.String()
}
