package mirror

import (
	"regexp"
	"strings"

	"trinas/agent/internal/guestformat"
)

// A guest's firewall file has sections, each with its own form of lines (pve-firewall(8)).
var (
	firewallSection = regexp.MustCompile(`(?i)^\[(?:(options|rules|aliases)|(ipset)\s+[a-z][\w-]*)\]$`)
	firewallLines   = map[string]*regexp.Regexp{
		"options": regexp.MustCompile(`(?i)^(?:(?:enable|dhcp|ndp|radv|macfilter|ipfilter|ips):\s*[01]|log_level_(?:in|out):\s*[a-z]*|` +
			`policy_(?:in|out):\s*(?:accept|drop|reject)|ips_queues:\s*[0-9:]+|layer2_protocols:\s*[\w,]+)$`),
		"rules": regexp.MustCompile(`(?i)^\|?\s*(?:in|out|forward|group)\s+[\w-]+(?:\((?:accept|drop|reject)\))?` +
			`(?:\s+--?(?:i|p|proto|dport|sport|source|dest|log|icmp-type)\s+[\w.,:/+-]+)*$`),
		"aliases": regexp.MustCompile(`^[A-Za-z][\w-]*\s+[0-9a-fA-F.:/]+$`),
		"ipset":   regexp.MustCompile(`^!?\s*[\w.:/-]+$`),
	}
	// datacenterRule matches a rule that needs a definition outside the guest's own file.
	datacenterRule = regexp.MustCompile(`(?i)^group\s|[\s+,](?:dc|sdn)/`)
)

// filterFirewall returns the lines that Proxmox can read, or nil.
func filterFirewall(theirs []byte, n *notes) (kept []byte) {
	var form *regexp.Regexp
	for line := range strings.Lines(string(theirs)) {
		line = strings.TrimSpace(line)
		content, _, _ := strings.Cut(line, "#")
		content = strings.TrimSpace(content)
		valid := content == "" || form != nil && form.MatchString(content)
		if strings.HasPrefix(content, "[") {
			if form = nil; firewallSection.MatchString(content) && guestformat.IsText(line) {
				m := firewallSection.FindStringSubmatch(content)
				form = firewallLines[strings.ToLower(m[1]+m[2])]
			}
			valid = form != nil
		}
		if !valid || !guestformat.IsText(line) {
			n.leftOut("firewall", line, "Proxmox's format does not allow it, so it neither admits nor blocks traffic")
			continue
		}
		if datacenterRule.MatchString(content) {
			n.add("firewall", "The firewall rule "+quoted(line)+" works only if this site's datacenter defines the same names.")
		}
		kept = append(kept, line+"\n"...)
	}
	return kept
}
