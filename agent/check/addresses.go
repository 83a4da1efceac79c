package check

import (
	"context"
	"fmt"
)

// checkAddresses says which nodes are not where they are expected, or on two machines at once.
func checkAddresses(_ context.Context, s Subject, _ Host) []Finding {
	var out []Finding
	for _, n := range s.Nodes {
		if n.Twice != nil {
			out = append(out, addressesCheck.error(
				fmt.Sprintf("%s runs on two machines, %s and %s; the second one was started later and is refused", n.Name, n.Twice.Older, n.Twice.Younger),
				"it is a copy: there, systemctl stop trinas.socket trinas.service, trinas wipe, then join it as a new node"))
		}
		if n.AddressTrouble != "" {
			out = append(out, addressesCheck.warning(n.Name+" "+n.AddressTrouble, n.AddressRemedy))
		}
	}
	return out
}
