package entity_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// exportedDocs returns the documentation of every exported name, with methods as "Type.Method".
func exportedDocs(t *testing.T) map[string]string {
	t.Helper()
	paths, _ := filepath.Glob("*.go")
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	pkg, err := doc.NewFromFiles(fset, files, "writ/actors/entity")
	if err != nil {
		t.Fatal(err)
	}
	docs := map[string]string{}
	add := func(prefix string, funcs []*doc.Func, values ...*doc.Value) {
		for _, f := range funcs {
			docs[prefix+f.Name] = f.Doc
		}
		for _, v := range values {
			docs[v.Names[0]] = v.Doc
		}
	}
	add("", pkg.Funcs, slices.Concat(pkg.Consts, pkg.Vars)...)
	for _, typ := range pkg.Types {
		docs[typ.Name] = typ.Doc
		add("", typ.Funcs, slices.Concat(typ.Consts, typ.Vars)...)
		add(typ.Name+".", typ.Methods)
	}
	return docs
}

// Every exported name is promised to users for good. The names in testdata/runtime-names.txt serve only
// the runtime, and remain because releases have them. That list must not grow.
func TestNoNewNamesForTheRuntime(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/runtime-names.txt")
	if err != nil {
		t.Fatal(err)
	}
	released, docs := strings.Fields(string(text)), exportedDocs(t)
	for _, name := range released {
		if !strings.Contains(docs[name], "\n\nDeprecated: Only Writ's runtime uses this.") {
			t.Errorf("%s must stay, and be marked as deprecated", name)
		}
	}
	forRuntime := regexp.MustCompile(`(?i)(for|by|only)\s+(the|Writ's)\s+runtime|internal\s+use`)
	for name, text := range docs {
		if forRuntime.MatchString(text) && !slices.Contains(released, name) {
			t.Errorf("%s is not for users: put it into an internal package", name)
		}
	}
}
