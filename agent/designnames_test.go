package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// foreignNames look like Go names or source files, but belong to something else.
func foreignNames() []string {
	return []string{
		"Tests", // a line in the header of a mutant's patch
	}
}

// sourceIndex holds what a design page may mention. It is built from the syntax alone, which is
// quick, so types of the same name in different packages share their members.
type sourceIndex struct {
	paths    []string            // files and directories, each with a leading slash
	names    map[string]bool     // Name, package.Name, Type.Member
	embedded map[string][]string // by type: the types that it embeds, or is an alias of
}

// indexSources reads the source tree below root. It leaves out the deprecated aliases, because a page
// must use the present names.
func indexSources(root string) (*sourceIndex, error) {
	index := &sourceIndex{names: map[string]bool{}, embedded: map[string][]string{}}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == ".git" || name == "build") {
			return fs.SkipDir
		}
		index.paths = append(index.paths, "/"+name)
		if path.Ext(name) != ".go" || path.Base(name) == "deprecated.go" || strings.Contains(name, "/testdata/") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.SkipObjectResolution)
		if err == nil {
			index.addFile(file)
		}
		return err
	})
	return index, err
}

func (x *sourceIndex) add(owner, name string) {
	x.names[name], x.names[owner+"."+name] = true, true
}

func (x *sourceIndex) addFile(file *ast.File) {
	pkg := strings.TrimSuffix(file.Name.Name, "_test")
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			owner := pkg
			if decl.Recv != nil {
				owner = typeName(decl.Recv.List[0].Type)
			}
			x.add(owner, decl.Name.Name)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				x.addSpec(pkg, spec)
			}
		}
	}
}

func (x *sourceIndex) addSpec(pkg string, spec ast.Spec) {
	switch spec := spec.(type) {
	case *ast.ValueSpec:
		for _, name := range spec.Names {
			x.add(pkg, name.Name)
		}
	case *ast.TypeSpec:
		x.add(pkg, spec.Name.Name)
		x.addMembers(spec.Name.Name, spec.Type)
	}
}

func (x *sourceIndex) addMembers(owner string, definition ast.Expr) {
	var members []*ast.Field
	switch definition := definition.(type) {
	case *ast.StructType:
		members = definition.Fields.List
	case *ast.InterfaceType:
		members = definition.Methods.List
	default:
		x.embedded[owner] = append(x.embedded[owner], typeName(definition))
	}
	for _, member := range members {
		if len(member.Names) == 0 {
			x.embedded[owner] = append(x.embedded[owner], typeName(member.Type))
		}
		for _, name := range member.Names {
			x.add(owner, name.Name)
		}
	}
}

// typeName returns the name of a type without its pointer, package and type parameters, or "".
func typeName(expr ast.Expr) string {
	switch expr := expr.(type) {
	case *ast.Ident:
		return expr.Name
	case *ast.SelectorExpr:
		return expr.Sel.Name
	case *ast.StarExpr:
		return typeName(expr.X)
	case *ast.IndexExpr:
		return typeName(expr.X)
	case *ast.IndexListExpr:
		return typeName(expr.X)
	}
	return ""
}

// hasName reports whether a name such as Do, Node.Do or replica.Node.Do is declared. A final star
// stands for any ending.
func (x *sourceIndex) hasName(name string) bool {
	if prefix, ok := strings.CutSuffix(name, "*"); ok {
		for declared := range x.names {
			if strings.HasPrefix(declared, prefix) {
				return true
			}
		}
		return false
	}
	parts := strings.Split(name, ".")
	for i := 1; i < len(parts); i++ {
		promotes := func(inner string) bool { return x.names[inner+"."+parts[i]] }
		if !promotes(parts[i-1]) && !slices.ContainsFunc(x.embedded[parts[i-1]], promotes) {
			return false
		}
	}
	return x.names[parts[len(parts)-1]]
}

// hasPath reports whether the path of a file or directory ends with the pattern, in which NAME and a
// star stand for any name. A file without a directory must be below the page's directory.
func (x *sourceIndex) hasPath(page, pattern string) bool {
	below := "/"
	if dir := path.Dir(page); !strings.Contains(pattern, "/") && dir != "/docs" {
		below = dir + "/"
	}
	pattern = "/" + strings.ReplaceAll(strings.TrimSuffix(pattern, "/"), "NAME", "*")
	depth := strings.Count(pattern, "/")
	return slices.ContainsFunc(x.paths, func(name string) bool {
		start := len(name)
		for range depth {
			start = max(0, strings.LastIndexByte(name[:start], '/'))
		}
		matches, _ := path.Match(pattern, name[start:])
		return matches && strings.HasPrefix(name, below)
	})
}

// mentions returns the Go names and the source paths that a page has in backquotes. A Go name has
// both upper-case and lower-case letters, which sets it apart from commands and configuration keys.
// A source path has the extension of a source file, or begins with a directory of the source tree.
func mentions(page string) (names, paths []string) {
	var (
		goName     = regexp.MustCompile(`^[A-Za-z]\w*(\.[A-Za-z]\w*)*\*?$`)
		sourceFile = regexp.MustCompile(`^\w[\w./*-]*\.(go|md|sh|pm|t|py|js|patch)$`)
		sourceDir  = regexp.MustCompile(`^(agent|debian|docs|internal|nfsgw|packaging|plugin|replica|systemd|test|testdata)/[\w./*-]*$`)
	)
	prose, _ := splitMarkdown(page)
	for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(prose, -1) {
		switch word := strings.TrimSuffix(m[1], "()"); {
		case sourceFile.MatchString(word) || sourceDir.MatchString(word):
			paths = append(paths, word)
		case goName.MatchString(word) && word != strings.ToLower(word) && word != strings.ToUpper(word):
			names = append(names, word)
		}
	}
	return names, paths
}

// isDesignPage reports whether a page is written for developers. The manual for admins is not.
func isDesignPage(name string) bool {
	return path.Base(name) == "DESIGN.md" || path.Base(name) == "README.md" && name != "/README.md" ||
		name == "/docs/architecture.md" || name == "/docs/contributing.md"
}

// Goal: the Go names, files and directories that the design pages mention in backquotes exist.
func TestDesignPages_Names(t *testing.T) {
	index, err := indexSources("..")
	if err != nil {
		t.Fatal(err)
	}
	mentioned := map[string]bool{}
	for _, name := range index.paths {
		if !isDesignPage(name) {
			continue
		}
		page, err := os.ReadFile(".." + name)
		if err != nil {
			t.Fatal(err)
		}
		check := func(words []string, exists func(string) bool) {
			for _, word := range words {
				mentioned[word] = true
				if !exists(word) && !slices.Contains(foreignNames(), word) {
					t.Errorf("%s mentions %s, which does not exist: correct the page, or add it to foreignNames", name[1:], word)
				}
			}
		}
		names, paths := mentions(string(page))
		check(names, index.hasName)
		check(paths, func(pattern string) bool { return index.hasPath(name, pattern) })
	}
	if len(mentioned) < 200 {
		t.Errorf("found only %d names and paths", len(mentioned))
	}
	for _, word := range foreignNames() {
		if !mentioned[word] {
			t.Errorf("no page mentions %s any more: remove it from foreignNames", word)
		}
	}
	for _, name := range []string{"NoSuchName", "Node.hasName", "volume.Node", "wal.Node.Do", "TestNoSuch_*"} {
		if index.hasName(name) {
			t.Errorf("the name %s was accepted", name)
		}
	}
	for _, name := range []string{"nothing.go", "wal/lease.go", "replica/nothing/*", "roup/lease.go", "main.go"} {
		if index.hasPath("/replica/wal/DESIGN.md", name) {
			t.Errorf("the path %s was accepted", name)
		}
	}
}
