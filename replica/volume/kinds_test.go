package volume

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strconv"
	"testing"
)

// Goal: every Kind that op.go declares has a row in the table, and every mutation is classified for
// ordering, space and conflicts.
func TestKinds(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "op.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	declared := map[Kind]string{}
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok {
			continue
		}
		if typ, ok := spec.Type.(*ast.Ident); ok && typ.Name == "Kind" {
			number, err := strconv.ParseUint(spec.Values[0].(*ast.BasicLit).Value, 10, 8)
			if err != nil {
				t.Fatal(err)
			}
			declared[Kind(number)] = spec.Names[0].Name
		}
	}
	for number, row := range kinds {
		kind := Kind(number)
		name, isDeclared := declared[kind]
		if isDeclared != kind.known() {
			t.Errorf("kind %d %s: declared %v, in the table %v", kind, name, isDeclared, kind.known())
		}
		if isDeclared && kind.Mutates() && (row.order == 0 || row.space == 0 || row.touches == 0) {
			t.Errorf("%s lacks a column in the table: %+v", name, row)
		}
	}
}
