package clustercmd

import (
	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
)

// setupFlags are the flags that trinas init and trinas join share.
type setupFlags struct {
	dataDir, network string
	ifNotExists      bool
}

func (f *setupFlags) register(cmd *cobra.Command) {
	addIfNotExists(cmd, &f.ifNotExists)
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "empty or new `directory` on the data disk")
	cmd.Flags().StringVar(&f.network, "network", "", "storage network in `CIDR` notation, such as 192.0.2.0/24")
	// Both flags were defined in the lines above.
	_ = cmd.MarkFlagDirname("data-dir")
	_ = cmd.RegisterFlagCompletionFunc("network", completeNetwork)
}

// options checks the flags. An empty value is refused: it is usually an unset shell variable, and
// would silently select the default.
func (f *setupFlags) options(cmd *cobra.Command) (o control.SetupOptions, err error) {
	if cmd.Flags().Changed("network") {
		if _, err := config.ParseNetwork("--network", f.network); err != nil {
			return o, err
		}
		o.Network = f.network
	}
	if cmd.Flags().Changed("data-dir") {
		o.DataDir, err = base.AbsoluteDir("--data-dir", f.dataDir)
	}
	return o, err
}

func completeNetwork(*cobra.Command, []string, string) (networks []string, _ cobra.ShellCompDirective) {
	for _, i := range config.Interfaces() {
		if i.Address.Addr().IsGlobalUnicast() {
			networks = append(networks, cobra.CompletionWithDesc(i.Address.Masked().String(), i.Name))
		}
	}
	return networks, cobra.ShellCompDirectiveNoFileComp
}

// printSetup prints the result of trinas init or trinas join, followed by the disk and the network.
func (c *Commands) printSetup(result term.Result, s control.Setup) error {
	words := func() string { return result.Text() + term.Show(s, setupText).Text() }
	return c.PrintWarned(term.Result{Value: result.Value, Text: words}, s.Warnings)
}

// setupText is empty for an agent that reports no set-up.
func setupText(s control.Setup) string {
	if s.DataDir == "" {
		return ""
	}
	network := "address " + s.Address
	if s.Interface != "" {
		network += " on " + s.Interface
	}
	if s.Network != "" {
		network = s.Network + ", " + network
	}
	return "\n" + base.StorageText(s.Storage) + "Network:  " + network + "\n" + base.KernelSettingsText(s.KernelSettings)
}
