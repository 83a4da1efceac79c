package clustercmd

import (
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/term"
)

func (c *Commands) nodeAddress() *cobra.Command {
	return &cobra.Command{
		Use:   "address NODE ADDRESS",
		Short: "Tell this node the address of a node that it cannot find",
		Long: `Makes this node look for NODE at ADDRESS too, from now on, and waits a few seconds for it. ADDRESS
is an IP address, with a port if that is not 7370. The command works without a majority.

You rarely need it. Nodes tell each other their addresses. They also find each other after the whole
network is renumbered, if the last parts of their addresses stay the same or Proxmox knows the new
ones. Use it when all nodes got other addresses while they were off. For each missing node, one
address on any one node is enough. Certificates prove who answers there.

To change a node's own address, set peer.advertise in its trinas.toml.`,
		Example:           `  trinas node address n2 192.0.2.12`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			address, err := peerAddress(args[1])
			if err != nil {
				return err
			}
			if err := c.Client().SetAddress(cmd.Context(), args[0], address); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"node": args[0], "address": address}, "Node %s is connected.\n", args[0]))
		},
	}
}

// peerAddress is an address of a node's agent, by number, with its port.
func peerAddress(text string) (string, error) {
	if a, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		text = net.JoinHostPort(a.String(), config.PeerPort)
	}
	if a, err := netip.ParseAddrPort(text); err != nil || a.Port() == 0 || a.Addr().IsUnspecified() {
		return "", fmt.Errorf("address %q: give the other node's IP address, such as 192.0.2.12 or 192.0.2.12:%s", text, config.PeerPort)
	}
	return text, nil
}
