package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/replica/text"
)

// didYouMean offers choices, each in quotes.
func didYouMean(choices []string) string {
	quoted := make([]string, len(choices))
	for i, choice := range choices {
		quoted[i] = strconv.Quote(choice)
	}
	return fmt.Sprintf("did you mean %s?", text.List(quoted, "or"))
}

// unknownCommand is the error for a word that names no command below parent.
func unknownCommand(parent *cobra.Command, word string) error {
	advice := fmt.Sprintf("see %s --help", parent.CommandPath())
	if paths := similarCommands(parent, word); len(paths) > 0 {
		advice = didYouMean(paths)
	}
	return fmt.Errorf("unknown command %q for %q: %s", word, parent.CommandPath(), advice)
}

// similarCommands returns the paths of the commands that word may stand for: the one that zfs or
// rbd call so, else those with that name elsewhere in the tree, else those with a similar name.
func similarCommands(parent *cobra.Command, word string) (paths []string) {
	if parent.Name() == "node" && slices.Contains([]string{"add", "create", "new"}, word) {
		return []string{"trinas token", "trinas join"}
	}
	elsewhere := map[string]string{"add": "create", "new": "create", "info": "show", "du": "df", "iostat": "top"}
	if sub := subcommand(parent, elsewhere[word]); sub != nil {
		return []string{sub.CommandPath()}
	}
	if paths = commandsNamed(parent.Root(), word); len(paths) > 0 && !parent.HasParent() {
		return paths
	}
	var names, near []string
	for _, sub := range parent.Commands() {
		if !sub.Hidden {
			names = append(append(names, sub.Name()), sub.Aliases...)
		}
	}
	for _, name := range text.Closest(word, names) {
		near = append(near, subcommand(parent, name).CommandPath())
	}
	if slices.Sort(near); len(near) > 0 {
		return slices.Compact(near)
	}
	return paths
}

// commandsNamed returns the paths of all visible commands below parent with this name or alias.
func commandsNamed(parent *cobra.Command, name string) (paths []string) {
	for _, sub := range parent.Commands() {
		if !sub.Hidden && (sub.Name() == name || sub.HasAlias(name)) {
			paths = append(paths, sub.CommandPath())
		}
		paths = append(paths, commandsNamed(sub, name)...)
	}
	return paths
}

// unknownFlag is the error for a flag that cmd does not have. dashes is "-" or "--".
func unknownFlag(cmd *cobra.Command, dashes, word string) error {
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	near := text.Closest(word, names)
	if len(word) == 1 { // such as -y for --yes
		near = slices.DeleteFunc(names, func(name string) bool { return name[0] != word[0] })
	}
	if len(near) == 0 {
		return fmt.Errorf("unknown flag %s%s: see %s --help", dashes, word, cmd.CommandPath())
	}
	for i := range near {
		near[i] = "--" + near[i]
	}
	return fmt.Errorf("unknown flag %s%s: %s", dashes, word, didYouMean(near))
}

// unknownName matches the agent's errors about a volume or a node that does not exist. The control
// API carries errors as text.
var unknownName = regexp.MustCompile(`volume "?([^" ]+)"?: no such volume|no node is named "([^"]+)"`)

// suggestName adds the names of similar volumes or nodes to an error about an unknown one. It
// returns any other error, and nil, unchanged.
func (c *cli) suggestName(cmd *cobra.Command, err error) error {
	if err == nil {
		return nil
	}
	m := unknownName.FindStringSubmatch(err.Error())
	if m == nil {
		return err
	}
	word, names := m[1], []string(nil)
	if word != "" {
		names, _ = c.CompleteVolume(cmd, nil, "")
	} else {
		word, names = m[2], c.NodeNames(cmd)
	}
	if near := text.Closest(word, names); len(near) > 0 && !slices.Contains(names, word) {
		return fmt.Errorf("%w; %s", err, didYouMean(near))
	}
	return err
}
