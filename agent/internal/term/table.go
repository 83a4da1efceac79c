package term

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// Table is text in aligned columns. A tab ends a cell. Lines without tabs are left as they are, and start
// a new set of columns.
type Table struct {
	text    strings.Builder
	columns *tabwriter.Writer
}

// NewTable returns a table whose first row is header, if there is one.
func NewTable(header ...string) *Table {
	t := &Table{}
	t.columns = tabwriter.NewWriter(&t.text, 0, 0, 2, ' ', 0)
	if len(header) > 0 {
		t.Printf("%s\n", strings.Join(header, "\t"))
	}
	return t
}

// Write adds text. It never fails.
func (t *Table) Write(p []byte) (int, error) { return t.columns.Write(p) }

// Printf adds formatted text.
func (t *Table) Printf(format string, values ...any) { fmt.Fprintf(t.columns, format, values...) }

// String returns all text so far.
func (t *Table) String() string {
	_ = t.columns.Flush() // a strings.Builder accepts everything
	return t.text.String()
}
