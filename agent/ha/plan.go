package ha

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/pve"
	"trinas/replica"
)

// ownPrefix begins the names of the rules that trinas maintains. All others belong to the admin.
const ownPrefix = "trinas-"

// isOwn reports whether trinas may change a rule. HA puts ha-group- before the name of a group that it
// converts. Priorities and avoided nodes show that an admin has edited the rule.
func (c *Cluster) isOwn(a *pve.Affinity) bool {
	return strings.HasPrefix(strings.TrimPrefix(a.Name, "ha-group-"), ownPrefix) && !hasPriorities(a) && !slices.Contains(c.avoiding, a.Name)
}

// rulePlan holds the rules that trinas should maintain.
type rulePlan struct {
	*Cluster
	units   []*unit
	target  []pve.Affinity
	blocked map[*unit]string // why trinas cannot give it the rule that it needs, and what the admin can do
}

// Repairs returns the arguments of the ha-manager commands that give all guests on trinas the node
// affinity that they need. They must run in this order. The admin's own rules are never changed.
func Repairs(c Cluster, st replica.Status) [][]string {
	p := c.planRules(st)
	commands := p.removals()
	for i := range p.target {
		commands = append(commands, p.additions(&p.target[i])...)
	}
	return commands
}

func (c *Cluster) planRules(st replica.Status) *rulePlan {
	rules := c.rules()
	p := &rulePlan{Cluster: c, units: c.units(rules, st), blocked: map[*unit]string{}}
	for _, u := range p.units {
		switch nodes := strings.Join(u.need.list(), ", "); {
		case len(c.NotUnderstood) > 0 || len(rules.ignored) > 0:
			p.blocked[u] = "correct the rules first"
		case u.need.strict && nodes == "":
			p.blocked[u] = "no node has all their storages: extend the option nodes with pvesm set"
		case u.rule != nil && !c.isOwn(u.rule) && u.need.strict:
			p.blocked[u] = fmt.Sprintf("make your rule %s strict, and limit it to nodes among %s", u.rule.Name, nodes)
		case u.rule != nil && !c.isOwn(u.rule):
			p.blocked[u] = fmt.Sprintf("limit your rule %s to nodes among %s", u.rule.Name, nodes)
		}
	}
	// HA refuses a rule that leaves guests too few nodes to stay apart. Those guests keep what they have.
	for _, set := range c.Apart {
		sharing := map[need]int{}
		for _, u := range p.units {
			if len(common(set, u.resources)) > 0 && u.need.nodes != "" {
				if sharing[u.need]++; sharing[u.need] > len(u.need.list()) {
					p.block(set)
				}
			}
		}
	}
	if p.assign(); p.breaksRules(rules) {
		p.block(slices.Concat(c.Apart...))
		p.assign()
	}
	// HA still counts the nodes of a removed resource when it judges a rule that keeps it apart from others.
	if p.breaksRules(rules) {
		p.target = nil
		for _, u := range p.units {
			p.blocked[u] = "take the guests that have left HA out of your resource affinity rules first"
		}
	}
	return p
}

// breaksRules reports whether HA would refuse one of the commands, or ignore more rules afterwards than before.
func (p *rulePlan) breaksRules(before ruleSet) bool {
	written := make([]pve.Affinity, len(p.target)) // trinas's rules in the order of target, then the admin's
	for i, a := range p.target {
		if now := p.current(a.Name); now != nil {
			written[i] = *now
		}
	}
	written = append(written, p.foreign()...)
	inForce := func() ruleSet { return compile(written, p.Together, p.Apart, len(p.members())) }
	// HA refuses to store a rule that it would ignore, and does not mind what becomes of the others. If it
	// ignores rules already, the commands only drop guests that have left HA. That may help, so they are tried.
	isRefused := func(a *pve.Affinity) bool {
		return len(before.ignored) == 0 && len(a.Resources) > 0 && inForce().affinity[a.Resources[0]] != a
	}
	for _, i := range p.removalOrder() {
		if staying := p.staying(&p.target[i]); len(staying) < len(written[i].Resources) {
			if written[i].Resources = staying; isRefused(&written[i]) {
				return true
			}
		}
	}
	for i := range p.target {
		if len(p.additions(&p.target[i])) > 0 {
			if written[i] = p.target[i]; isRefused(&written[i]) {
				return true
			}
		}
	}
	return len(inForce().ignored) > len(before.ignored)
}

// block leaves the rules of resources as they are, because those must stay apart from others.
func (p *rulePlan) block(resources []string) {
	for _, u := range p.units {
		if len(common(resources, u.resources)) > 0 && p.blocked[u] == "" {
			p.blocked[u] = "the nodes that they need are too few to keep them apart from other guests: change that resource affinity rule"
		}
	}
}

// foreign returns the admin's node affinity rules.
func (p *rulePlan) foreign() []pve.Affinity {
	return slices.DeleteFunc(slices.Clone(p.Affinities), func(a pve.Affinity) bool { return p.isOwn(&a) })
}

// assign fills in target. A resource that trinas does not plan for stays in its rule, unless it has left
// HA. A removal without --purge leaves its name behind, and HA refuses to store a list with such a name.
func (p *rulePlan) assign() {
	var planned, configured []string
	for _, r := range p.Resources {
		configured = append(configured, r.SID)
	}
	open := slices.DeleteFunc(slices.Clone(p.units), func(u *unit) bool { return p.blocked[u] != "" })
	for _, u := range open {
		planned = append(planned, u.resources...)
	}
	p.target = nil
	for _, a := range p.Affinities {
		if p.isOwn(&a) {
			a.Resources = union(without(common(a.Resources, configured), planned...), nil)
			p.target = append(p.target, a)
		}
	}
	// First fill the rules that are right already, so that the second round reuses only empty ones.
	for _, create := range []bool{false, true} {
		open = slices.DeleteFunc(open, func(u *unit) bool { return u.need.nodes == "" || p.add(u, create) })
	}
	// HA judges each command alone. If the widest rules come first, guests keep enough nodes to stay apart.
	slices.SortStableFunc(p.target, func(a, b pve.Affinity) int { return len(b.Nodes) - len(a.Nodes) })
}

// add puts a unit into a rule for its need, and reports whether it has found or created one.
func (p *rulePlan) add(u *unit, create bool) bool {
	fits := func(a pve.Affinity) bool { return needOf(&a) == u.need }
	i := slices.IndexFunc(p.target, func(a pve.Affinity) bool { return fits(a) && u.rule != nil && a.Name == u.rule.Name })
	if i < 0 {
		i = slices.IndexFunc(p.target, fits)
	}
	if i < 0 && !create {
		return false
	}
	if i < 0 {
		if i = slices.IndexFunc(p.target, func(a pve.Affinity) bool { return len(a.Resources) == 0 && u.rule != nil && a.Name == u.rule.Name }); i < 0 {
			i, p.target = len(p.target), append(p.target, pve.Affinity{Name: p.freeName(u.volume())})
		}
		a := &p.target[i]
		a.Nodes, a.Strict, a.Priorities = u.need.list(), u.need.strict, make([]int, len(u.need.list()))
	}
	for _, m := range u.guests {
		p.target[i].Resources = union(p.target[i].Resources, []string{m.Resource.SID})
	}
	return true
}

// freeName returns a name for a new rule. Those allow no dot.
func (p *rulePlan) freeName(volume string) string {
	base := ownPrefix + strings.ReplaceAll(volume, ".", "-")
	for name, n := base, 2; ; name, n = fmt.Sprintf("%s-%d", base, n), n+1 {
		if !slices.Contains(p.ruleNames, name) && p.current(name) == nil && !slices.ContainsFunc(p.target, func(a pve.Affinity) bool { return a.Name == name }) {
			return name
		}
	}
}

// current returns the rule of that name as it is now, or nil.
func (p *rulePlan) current(name string) *pve.Affinity {
	if i := slices.IndexFunc(p.Affinities, func(a pve.Affinity) bool { return a.Name == name }); i >= 0 {
		return &p.Affinities[i]
	}
	return nil
}

// staying returns the resources that are in a rule both now and afterwards, and need not leave it
// meanwhile. One that must stay apart from others leaves a rule whose nodes change, because HA would judge
// the commands for the other rules against the old nodes.
func (p *rulePlan) staying(a *pve.Affinity) []string {
	now := p.current(a.Name)
	if now == nil {
		return nil
	}
	staying := common(a.Resources, now.Resources)
	if needOf(now).nodes != needOf(a).nodes {
		return without(staying, slices.Concat(p.Apart...)...)
	}
	return staying
}

// removalOrder returns the indexes of target. The rules that keep a resource which must stay apart from
// others come first, because HA may accept them only while it still counts the nodes of the other rules.
func (p *rulePlan) removalOrder() []int {
	var first, last []int
	for i := range p.target {
		if len(common(p.staying(&p.target[i]), slices.Concat(p.Apart...))) > 0 {
			first = append(first, i)
		} else {
			last = append(last, i)
		}
	}
	return append(first, last...)
}

// removals takes resources out of their rules. That comes first, because HA refuses a resource in two.
func (p *rulePlan) removals() (commands [][]string) {
	for _, i := range p.removalOrder() {
		a := &p.target[i]
		now, staying := p.current(a.Name), p.staying(a)
		switch {
		case now == nil || len(staying) == len(now.Resources):
		case p.UsesGroups:
			for _, sid := range without(now.Resources, staying...) {
				commands = append(commands, []string{"set", sid, "--delete", "group"})
			}
			if len(a.Resources) == 0 {
				commands = append(commands, []string{"groupremove", a.Name})
			}
		case len(staying) == 0:
			commands = append(commands, []string{"rules", "remove", a.Name})
		default:
			commands = append(commands, []string{"rules", "set", "node-affinity", a.Name, "--resources", strings.Join(staying, ",")})
		}
	}
	return commands
}

// additions creates or completes one rule, after the removals.
func (p *rulePlan) additions(a *pve.Affinity) (commands [][]string) {
	now, staying := p.current(a.Name), p.staying(a)
	changes := now == nil || needOf(now) != needOf(a)
	if len(a.Resources) == 0 || !changes && len(staying) == len(a.Resources) {
		return nil
	}
	nodes, strict := needOf(a).nodes, map[bool]string{false: "0", true: "1"}[a.Strict]
	if !p.UsesGroups {
		verb := map[bool]string{false: "set", true: "add"}[len(staying) == 0]
		return [][]string{{"rules", verb, "node-affinity", a.Name, "--resources", strings.Join(a.Resources, ","), "--nodes", nodes, "--strict", strict}}
	}
	if changes {
		verb := map[bool]string{false: "groupset", true: "groupadd"}[now == nil]
		commands = [][]string{{verb, a.Name, "--nodes", nodes, "--restricted", strict}}
	}
	for _, sid := range without(a.Resources, staying...) {
		commands = append(commands, []string{"set", sid, "--group", a.Name})
	}
	return commands
}

// advice describes the guests' node affinity. Guests in the same situation share an entry.
func (p *rulePlan) advice() (all []Advice) {
	guests := map[Advice][]string{}
	for _, u := range p.units {
		a, relevant := p.adviceFor(u)
		if !relevant {
			continue
		}
		if guests[a] == nil {
			all = append(all, a)
		}
		for _, m := range u.guests {
			guests[a] = append(guests[a], m.Resource.SID)
		}
	}
	for i, a := range all {
		all[i].Text = strings.Join(guests[a], ", ") + a.Text
	}
	return all
}

// adviceFor returns the advice for one unit. Its text lacks the names of the guests at the beginning.
func (p *rulePlan) adviceFor(u *unit) (a Advice, relevant bool) {
	a = Advice{Setting: "affinity to volume " + u.volume(), Good: u.isSatisfied()}
	nodes := strings.Join(u.need.list(), ", ")
	outdated := p.blocked[u] == "" && u.rule != nil && needOf(u.rule) != u.need
	switch {
	case len(u.stray) > 0:
		a.Text = fmt.Sprintf(" may be put on %s, where the storage is not available: that needs a strict rule", strings.Join(u.stray, ", "))
	case !a.Good:
		a.Text = fmt.Sprintf(" may be put on any node, and %s keep the volume", nodes)
	case outdated:
		a.Good, a.Text = false, fmt.Sprintf(": the rule %s no longer matches the nodes that have the storage", u.rule.Name)
	case u.need.strict:
		a.Text = " can be put only on nodes that have the storage"
	case nodes == "":
		return a, false
	default:
		a.Text = fmt.Sprintf(" prefer %s, which keep the volume", nodes)
	}
	if !a.Good {
		a.Do = cmp.Or(p.blocked[u], p.commandLine(u))
	}
	return a, true
}

// commandLine returns the shell commands that give a unit its rule.
func (p *rulePlan) commandLine(u *unit) string {
	commands := p.removals()
	for i := range p.target {
		if slices.Contains(p.target[i].Resources, u.guests[0].Resource.SID) {
			commands = append(commands, p.additions(&p.target[i])...)
		}
	}
	var lines []string
	for _, args := range commands {
		lines = append(lines, Command+" "+strings.Join(args, " "))
	}
	return strings.Join(lines, " && ")
}
