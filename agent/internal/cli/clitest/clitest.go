// Package clitest has what the tests of several groups of commands use. Only tests import it. Floor 12.
package clitest

import (
	"bytes"
	"flag"
	"io"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

// Version is what the tests' program reports.
const Version = "0.0.0-test"

type treeFunc = func(version string, out, errOut io.Writer) *cobra.Command

var newTree treeFunc

// Main is the TestMain of a package with commands. tree is cli.New, which only an external test can import there.
func Main(m *testing.M, tree treeFunc) {
	newTree = tree
	flag.Bool("update", false, "rewrite the expected output in testdata")
	time.Local = time.UTC // the expected output has times
	m.Run()
}

// NewTree returns the tree of all commands.
func NewTree(out, errOut io.Writer) *cobra.Command { return newTree(Version, out, errOut) }

// Run runs the command line as a user would.
func Run(t *testing.T, args ...string) (out string, err error) {
	t.Helper()
	var b bytes.Buffer
	cmd := NewTree(&b, io.Discard)
	cmd.SetArgs(args)
	err = cmd.ExecuteContext(t.Context())
	return b.String(), err
}
