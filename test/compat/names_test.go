package compat

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// publicPackages loads the packages of agent, nfsgw and replica in tree that other modules can import.
func publicPackages(t *testing.T, tree string) (public []*types.Package) {
	t.Helper()
	listed := runGo(t, tree, "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Name}} {{.Export}}", "./agent/...", "./nfsgw/...", "./replica/...")
	exports := map[string]string{}
	load := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for line := range strings.Lines(listed) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		path, name := f[0], f[1]
		exports[path] = f[2]
		if !strings.HasPrefix(path, "trinas/") || strings.Contains(path, "/internal/") || name == "main" {
			continue
		}
		pkg, err := load.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		public = append(public, pkg)
	}
	return public
}

// nameUser writes Go source that uses exported names.
type nameUser struct {
	lines   []string
	imports map[string]bool // by path
}

// useAllNames returns a Go file that uses every exported name of the packages, and the number of
// uses. It implements every interface except those in grown.
func useAllNames(packages []*types.Package, grown []string) (source []byte, uses int) {
	u := nameUser{imports: map[string]bool{}}
	for _, pkg := range packages {
		for _, name := range pkg.Scope().Names() {
			if obj := pkg.Scope().Lookup(name); obj.Exported() {
				u.use(obj, slices.Contains(grown, pkg.Name()+"."+name))
			}
		}
	}
	body := strings.Join(u.lines, "\n")
	source = []byte("package names\n")
	for _, path := range slices.Sorted(maps.Keys(u.imports)) {
		if strings.Contains(body, importName(path)+".") {
			source = fmt.Appendf(source, "import %s %q\n", importName(path), path)
		}
	}
	return append(source, body...), len(u.lines)
}

func importName(path string) string {
	return "pkg_" + strings.NewReplacer("/", "_", ".", "_", "-", "_").Replace(path)
}

func (u *nameUser) qualify(pkg *types.Package) string {
	u.imports[pkg.Path()] = true
	return importName(pkg.Path())
}

func (u *nameUser) text(typ types.Type) string { return types.TypeString(typ, u.qualify) }

// unnameable matches a type that another module cannot write down: an internal or unexported one.
var unnameable = regexp.MustCompile(`pkg_\w+(_internal_\w+\.|\.[a-z])`)

// add writes a use that states the types, or else one that only mentions the name.
func (u *nameUser) add(typed, untyped string) {
	if unnameable.MatchString(typed) {
		typed = untyped
	}
	u.lines = append(u.lines, typed)
}

func (u *nameUser) use(obj types.Object, grown bool) {
	name := u.qualify(obj.Pkg()) + "." + obj.Name()
	switch obj := obj.(type) {
	case *types.Const:
		if basic, ok := obj.Type().(*types.Basic); ok && basic.Info()&types.IsUntyped != 0 {
			u.lines = append(u.lines, "const _ = "+name)
		} else {
			u.add(fmt.Sprintf("const _ %s = %s", u.text(obj.Type()), name), "const _ = "+name)
		}
	case *types.Var:
		u.add(fmt.Sprintf("var _ %s = %s", u.text(obj.Type()), name), "var _ = "+name)
	case *types.Func:
		if obj.Signature().TypeParams() == nil { // apidiff judges generic functions and types
			u.add(u.call("", name, obj.Signature()), "var _ = "+name)
		}
	case *types.TypeName:
		if generic, ok := obj.Type().(interface{ TypeParams() *types.TypeParamList }); !ok || generic.TypeParams() == nil {
			u.useType(name, obj.Type(), grown)
		}
	}
}

func (u *nameUser) useType(name string, typ types.Type, grown bool) {
	u.lines = append(u.lines, "var _ "+name)
	switch under := typ.Underlying().(type) {
	case *types.Struct:
		for f := range under.Fields() {
			if f.Exported() {
				u.add(fmt.Sprintf("func _(v *%s) *%s { return &v.%s }", name, u.text(f.Type()), f.Name()),
					fmt.Sprintf("func _(v *%s) { _ = &v.%s }", name, f.Name()))
			}
		}
	case *types.Interface:
		methods := slices.Collect(under.Methods())
		if !grown && !slices.ContainsFunc(methods, func(m *types.Func) bool { return !m.Exported() }) {
			u.add(fmt.Sprintf("var _ %s = (%s)(nil)", name, u.text(types.NewInterfaceType(methods, nil))), "var _ "+name)
		}
	}
	if types.Comparable(typ) {
		u.lines = append(u.lines, fmt.Sprintf("var _ map[%s]bool", name))
	}
	values := types.NewMethodSet(typ)
	for _, set := range []*types.MethodSet{values, types.NewMethodSet(types.NewPointer(typ))} {
		for m := range set.Methods() {
			receiver := name
			if set != values {
				receiver = "*" + name
			}
			if m.Obj().Exported() && (set == values || values.Lookup(nil, m.Obj().Name()) == nil) {
				method := "(" + receiver + ")." + m.Obj().Name()
				u.add(u.call(receiver, method, m.Type().(*types.Signature)), "var _ = "+method)
			}
		}
	}
}

// call returns a function that has the given signature, and passes its arguments on to callee.
func (u *nameUser) call(receiver, callee string, sig *types.Signature) string {
	var params, args, results []string
	if receiver != "" {
		params, args = []string{"r " + receiver}, []string{"r"}
	}
	for p := range sig.Params().Variables() {
		arg := fmt.Sprint("a", len(args))
		params, args = append(params, arg+" "+u.text(p.Type())), append(args, arg)
	}
	if sig.Variadic() {
		args[len(args)-1] += "..."
	}
	for r := range sig.Results().Variables() {
		results = append(results, "_ "+u.text(r.Type()))
	}
	if len(results) > 0 {
		callee = "return " + callee
	}
	return fmt.Sprintf("func _(%s) (%s) { %s(%s) }", strings.Join(params, ", "), strings.Join(results, ", "), callee, strings.Join(args, ", "))
}
