package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/datadir"
	"trinas/agent/drill"
	"trinas/agent/internal/alert"
	"trinas/agent/internal/daemon"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/space"
	"trinas/agent/internal/term"
	"trinas/agent/journal"
	"trinas/replica"
	"trinas/replica/disk"
)

// wipeFlags say what to wipe and how sure the admin is.
type wipeFlags struct {
	*cli
	configPath, dataDir, yes string
	stateDir                 string // "": the agent has none
	force                    bool
}

func (c *cli) wipeCommand() *cobra.Command {
	f := &wipeFlags{cli: c}
	cmd := &cobra.Command{
		Use:   "wipe",
		Short: "Permanently delete this node's replicas and identity",
		Long: `Deletes this node's identity, log and replicas from its data directory and its named pools, and the
copy of its identity from the state directory. Without --yes it only shows what would be lost. Stop
the agent first: systemctl stop trinas.socket trinas.service.

Volumes stay on the other nodes. If a volume has its only replica here, you also need --force. The
cluster still counts the node as a member that is down, until you replace or remove it.

With a witness, this node may have a volume's only current copy, and wipe cannot find that out. So
first check that "trinas status" on another node shows a primary for each volume.

The configuration and other files in the directories stay. So does a pool whose disk is missing or
fails, with a warning. An interrupted wipe is completed by the next wipe, and once the identity is
gone also by init or join.`,
		Example: `  trinas wipe
  trinas wipe --yes n3`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(f.configPath, !cmd.Flags().Changed("config"))
			switch {
			case f.dataDir == "" && err != nil:
				return err
			case f.dataDir == "":
				f.dataDir, f.stateDir = cfg.DataDir, stateDirOf(cmd, cfg)
				return asAgentUser(f.configPath, cfg, "", f.run)
			case err == nil && filepath.Clean(f.dataDir) == filepath.Clean(cfg.DataDir) && !cmd.Flags().Changed("config"):
				f.stateDir = cfg.StateDir
				return asAgentUser(f.configPath, cfg, "", f.run)
			}
			if owner, ok := grant.OwnerOf(f.dataDir); ok {
				return owner.Do(f.run)
			}
			return f.run()
		},
	}
	cmd.Flags().StringVar(&f.configPath, "config", config.Path, "configuration `file`, which names the data directory")
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "data `directory` (default: data_dir of the configuration)")
	cmd.Flags().StringVar(&f.yes, "yes", "", "confirm by giving this node's `name`")
	cmd.Flags().BoolVar(&f.force, "force", false, "wipe even if a volume has no replica on another node")
	return cmd
}

func (f *wipeFlags) run() error {
	var saved replica.Membership // in the state directory
	if f.stateDir != "" {
		lock, err := datadir.Exclusive(f.stateDir)
		if errors.Is(err, datadir.ErrInUse) {
			return fmt.Errorf("state directory %s is %w: stop the agent first (systemctl stop trinas.socket trinas.service)", f.stateDir, datadir.ErrInUse)
		}
		if err == nil {
			defer lock.Release()
			saved, _ = replica.InspectStateDir(disk.OS(f.stateDir)) // the agent ignores a damaged copy
		}
	}
	lock, err := datadir.Exclusive(f.dataDir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && saved.Node != "":
		return f.wipeDiskless(saved)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("there is no data directory %s: name the right one with --data-dir", f.dataDir)
	case errors.Is(err, datadir.ErrInUse):
		return fmt.Errorf("%w: stop the agent first (systemctl stop trinas.socket trinas.service), or the trinas rescue that reads it", err)
	case err != nil:
		return err
	}
	defer lock.Release()
	fsys := disk.OS(f.dataDir)
	loss, err := f.lossOf(fsys)
	if err != nil {
		return err
	}
	if loss.nothing && saved.Node != "" {
		return f.wipeDiskless(saved)
	}
	if loss.nothing {
		return f.print(term.Say(map[string]any{"wiped": false, "data_dir": f.dataDir}, "%s holds nothing of trinas.\n", f.dataDir))
	}
	if err := f.confirm(loss); err != nil {
		return err
	}
	pools := wipePools(loss.pools) // while the identity still names them
	if !loss.known {
		pools = keepPools(saved.Pools)
	}
	if f.stateDir != "" { // first, or an interruption would leave a diskless node
		if err := wipeStateDir(f.stateDir); err != nil {
			return err
		}
	}
	if err := replica.Wipe(fsys); err != nil {
		return fmt.Errorf("wipe %s: %w; the remaining files are unusable: run trinas wipe again", f.dataDir, err)
	}
	if err := removeOwnFiles(f.dataDir); err != nil {
		return err
	}
	return f.printWiped(loss.what, pools)
}

// confirm returns an error unless the flags accept the loss.
func (f *wipeFlags) confirm(l loss) error {
	if f.yes != l.word {
		return fmt.Errorf("%s; nothing was deleted: to proceed, add --yes %s", l, l.word)
	}
	if len(l.only) > 0 && !f.force {
		return fmt.Errorf("%s; nothing was deleted: copy out what is needed with trinas rescue; if the rest is to be lost, add --force", l)
	}
	return nil
}

// wipeDiskless wipes a node of which only the copy in the state directory and the named pools are left.
func (f *wipeFlags) wipeDiskless(m replica.Membership) error {
	l := loss{word: m.Node}
	if len(m.Pools) > 0 { // any of its replicas may be there
		l = f.lossOfMember(m, nil)
	}
	l.what = fmt.Sprintf("the identity of node %s of cluster %s in %s", m.Node, m.Cluster, f.stateDir)
	if err := f.confirm(l); err != nil {
		return err
	}
	pools := wipePools(l.pools)
	if err := wipeStateDir(f.stateDir); err != nil {
		return err
	}
	return f.printWiped(l.what, pools)
}

func wipeStateDir(dir string) error {
	return cmp.Or(replica.WipeStateDir(disk.OS(dir)), removeOwnFiles(dir, daemon.BootFile))
}

func removeOwnFiles(dir string, further ...string) error {
	for _, name := range append(ownFiles(), further...) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("wipe: %w", err)
		}
	}
	return nil
}

// ownFiles are what the agent itself keeps in the data directory, or while it is diskless in the
// state directory. debian/trinas.postrm has them too.
func ownFiles() []string {
	return append(journal.KeptNames(), drill.StateName, alert.StateName, space.HistoryFile)
}

// loss is what a wipe would delete.
type loss struct {
	nothing bool
	known   bool // the node is, and so are its pools
	pools   []replica.PoolPlace
	word    string   // what --yes must say
	what    string   // in words
	only    []string // volumes that have no other replica
	paired  []string // volumes with a witness, whose other replica may lack the newest writes
}

func (l loss) String() string {
	text := "this would delete " + l.what + poolsText(l.pools)
	if len(l.only) > 0 {
		text += ", and with it the only replica of " + strings.Join(l.only, ", ")
	}
	if len(l.paired) > 0 {
		text += "; this node may have the only current copy of " + strings.Join(l.paired, ", ") +
			", unless trinas status on another node shows a primary for each"
	}
	return text
}

// lossOf says what a data directory holds. Members and volumes are as of when the agent last ran: the cluster cannot be asked, since the
// agent must be stopped, which keeps a wipe from a running node.
func (f *wipeFlags) lossOf(fsys disk.FS) (loss, error) {
	m, err := replica.Inspect(fsys)
	switch {
	case errors.Is(err, replica.ErrNoIdentity):
		left, err := replica.Leftovers(fsys)
		if err != nil || !left {
			return loss{nothing: err == nil}, err
		}
		return loss{word: f.yes, what: "what an interrupted init, join or wipe left in " + f.dataDir}, nil
	case m.Node == "":
		// There is data, and nobody can say whose: the whole path has to be typed.
		return loss{word: f.dataDir, what: "all data in " + f.dataDir + ", whose node is not known (" + err.Error() + ")"}, nil
	}
	return f.lossOfMember(m, err), nil
}

// lossOfMember is lossOf for a known node. err is why its cluster state cannot be read, or nil.
func (f *wipeFlags) lossOfMember(m replica.Membership, err error) loss {
	here := []string{}
	l := loss{word: m.Node, known: true, pools: m.Pools}
	if m.Witness {
		l.what = fmt.Sprintf("witness %s of cluster %s in %s, with its votes", m.Node, m.Cluster, f.dataDir)
		return l
	}
	isWitness := func(id uint64) bool {
		return slices.ContainsFunc(m.Members, func(o replica.Member) bool { return o.ID == id && o.Witness })
	}
	keepsToo := func(id uint64) bool { return id != m.ID && !isWitness(id) }
	for _, v := range m.Volumes {
		if !slices.Contains(v.Replicas, m.ID) {
			continue
		}
		here = append(here, v.Name)
		if !slices.ContainsFunc(v.Replicas, keepsToo) {
			l.only = append(l.only, v.Name)
		} else if slices.ContainsFunc(v.Replicas, isWitness) {
			l.paired = append(l.paired, v.Name)
		}
	}
	l.what = fmt.Sprintf("node %s of cluster %s in %s", m.Node, m.Cluster, f.dataDir)
	if len(here) > 0 {
		l.what += ", with its replicas of " + strings.Join(here, ", ")
	}
	if err != nil { // the identity is good, the cluster's state is not: what else holds the volumes is unknown
		l.only = []string{"volumes that cannot be listed (" + err.Error() + ")"}
	} else if len(m.Members) <= 1 {
		l.what += ", the only node that it knows of its cluster"
	}
	return l
}
