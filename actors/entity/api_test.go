package entity_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"writ/actors/entity"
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

// Every exported name is promised to users for good, so what serves only the runtime belongs in package model.
func TestNoNamesForTheRuntime(t *testing.T) {
	t.Parallel()
	forRuntime := regexp.MustCompile(`(?i)(for|by|only)\s+(the|Writ's)\s+runtime|internal\s+use|deprecated`)
	for name, text := range exportedDocs(t) {
		if forRuntime.MatchString(text) {
			t.Errorf("%s is not for users: put it into package model", name)
		}
	}
}

// "go doc" does not follow an alias. Definition, Handler and Registry list only the members that users may call.
func TestAliasesListTheirMembers(t *testing.T) {
	t.Parallel()
	docs := exportedDocs(t)
	for _, typ := range []reflect.Type{
		reflect.TypeFor[entity.Address](), reflect.TypeFor[entity.Caller](), reflect.TypeFor[entity.CatchUp](),
		reflect.TypeFor[entity.Code](), reflect.TypeFor[entity.Error](), reflect.TypeFor[entity.FieldError](),
		reflect.TypeFor[entity.Reason](), reflect.TypeFor[entity.Ref](), reflect.TypeFor[entity.Rejection](),
		reflect.TypeFor[entity.Timer](),
	} {
		var members []string
		for method := range reflect.PointerTo(typ).Methods() {
			members = append(members, method.Name)
		}
		if typ.Kind() == reflect.Struct {
			for field := range typ.Fields() {
				members = append(members, field.Name)
			}
		}
		for _, name := range members {
			if token.IsExported(name) && !regexp.MustCompile(`(?s)\n\nIts .*\b`+name+`\b`).MatchString(docs[typ.Name()]) {
				t.Errorf("the comment of %s does not list %s", typ.Name(), name)
			}
		}
	}
}
