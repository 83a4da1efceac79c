package monitorcmd

import (
	"fmt"
	"net/netip"
	"net/url"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
)

func (c *Commands) WebCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "web",
		Short: "Print a one-time login link for the web page",
		Long: `Prints the address of this node's web page, and a login link that works once within ten minutes. The
page shows health, nodes, volumes, load and events. It changes nothing.

Browsers do not know this node's certificate. Compare the fingerprint in the browser with the one
printed here.`,
		Example: `  trinas web`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			login, err := c.Client().Web(cmd.Context())
			if err != nil {
				return err
			}
			return c.Print(term.Show(login, LoginText))
		},
	}
}

// LoginText is the link with what goes with it.
func LoginText(login control.WebLogin) string {
	text := fmt.Sprintf("page         %s\nlog in       %s\nuntil        %s\ncertificate  SHA-256 %s\n",
		login.Address, login.Link, base.TimeText(login.Until), login.Fingerprint)
	if u, err := url.Parse(login.Address); err == nil {
		if at, err := netip.ParseAddrPort(u.Host); err == nil && at.Addr().IsLoopback() {
			text += fmt.Sprintf("\nFrom another machine, first: ssh -L %d:%s root@NODE\n", at.Port(), u.Host)
		}
	}
	return text
}
