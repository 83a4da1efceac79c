package volume

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Nobody is the user and the group of a squashed caller: Linux's overflow ID.
const Nobody = 65534

// Squash says which callers of a client are mapped to the user and group nobody (65534).
type Squash string

const (
	SquashRoot Squash = "root" // user 0, and group 0 in any position
	SquashNone Squash = "none" // no caller: the client's root is root here
	SquashAll  Squash = "all"  // all callers, who also lose their supplementary groups
)

// Rule is an entry of a volume's allow list, which gives hosts other than the nodes access to the volume. If
// several rules match an address, the one with the longest prefix applies.
type Rule struct {
	Client   netip.Prefix `json:"client"` // masked; a single address has the full prefix length
	ReadOnly bool         `json:"read_only"`
	Squash   Squash       `json:"squash"`
}

// MaxRules limits a volume's allow list, which is searched for every request.
const MaxRules = 64

// ParseClient parses a rule's client: an address, or a network with its prefix length.
func ParseClient(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if addr, addrErr := netip.ParseAddr(text); addrErr == nil && addr.Zone() == "" {
		addr = addr.Unmap()
		p, err = netip.PrefixFrom(addr, addr.BitLen()), nil
	}
	switch {
	case err != nil || p.Addr().Is4In6():
		return netip.Prefix{}, fmt.Errorf("client %q: write an address or a network, such as 192.0.2.7 or 192.0.2.0/24", text)
	case p != p.Masked():
		return netip.Prefix{}, fmt.Errorf("client %q: write %s for the network or %s for the one address", text, p.Masked(), p.Addr())
	case p.Addr().IsLoopback():
		return netip.Prefix{}, fmt.Errorf("client %q: a node's own loopback clients may always read and write", text)
	}
	return p, nil
}

// ClientText formats a rule's client. A single address gets no prefix length.
func ClientText(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

// Check reports what is wrong with a rule.
func (r Rule) Check() error {
	if _, err := ParseClient(r.Client.String()); err != nil {
		return err
	}
	switch r.Squash {
	case SquashRoot, SquashNone, SquashAll:
		return nil
	}
	return fmt.Errorf("squash %q: must be %q, %q or %q", r.Squash, SquashRoot, SquashNone, SquashAll)
}

// WithRule returns a copy of rules in which r replaces any rule for the same client. The longest prefixes
// come first.
func WithRule(rules []Rule, r Rule) []Rule {
	out := append(WithoutRule(rules, r.Client), r)
	slices.SortFunc(out, func(a, b Rule) int {
		return cmp.Or(b.Client.Bits()-a.Client.Bits(), a.Client.Addr().Compare(b.Client.Addr()))
	})
	return out
}

// WithoutRule returns a copy of rules without the one for client.
func WithoutRule(rules []Rule, client netip.Prefix) []Rule {
	return slices.DeleteFunc(slices.Clone(rules), func(r Rule) bool { return r.Client == client })
}

// FindRule returns the rule that applies to addr. rules must be in the order of WithRule.
func FindRule(rules []Rule, addr netip.Addr) (Rule, bool) {
	for i := range rules {
		if rules[i].Client.Contains(addr) {
			return rules[i], true
		}
	}
	return Rule{}, false
}

// String describes the rule briefly: "192.0.2.0/24 (read-only, root squashed)".
func (r Rule) String() string {
	var how []string
	if r.ReadOnly {
		how = append(how, "read-only")
	}
	if r.Squash != SquashNone {
		how = append(how, string(r.Squash)+" squashed")
	}
	if how == nil {
		return ClientText(r.Client)
	}
	return ClientText(r.Client) + " (" + strings.Join(how, ", ") + ")"
}
