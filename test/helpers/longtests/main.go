// Longtests finds the tests that have a long form, for "make long". For each of the given directories that has some, it
// prints the directory and a pattern for -run.
package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// variable selects the long forms. It is quoted as in source code.
const variable = `"WRIT_LONG"`

func main() {
	for _, dir := range os.Args[1:] {
		tests, err := longTests(dir)
		if err != nil {
			log.Fatal(err)
		}
		if len(tests) > 0 {
			_, _ = fmt.Fprintf(os.Stdout, "%s ^(%s)$\n", dir, strings.Join(tests, "|"))
		}
	}
}

// longTests returns the tests that mention the variable, directly or through other declarations of the test files.
func longTests(dir string) ([]string, error) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	users := map[string][]string{}
	for _, name := range slices.Concat(pkg.TestGoFiles, pkg.XTestGoFiles) {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		addFile(users, file)
	}
	reached := []string{variable}
	for i := 0; i < len(reached); i++ {
		reached = append(reached, users[reached[i]]...)
		delete(users, reached[i])
	}
	reached = slices.DeleteFunc(reached, func(name string) bool { return !strings.HasPrefix(name, "Test") })
	slices.Sort(reached)
	return slices.Compact(reached), nil
}

// addFile records, for each identifier and literal, the top-level declarations that contain it.
func addFile(users map[string][]string, file *ast.File) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch declaration := node.(type) {
		case *ast.FuncDecl:
			addDeclaration(users, declaration.Name.Name, declaration)
		case *ast.ValueSpec:
			for _, name := range declaration.Names {
				addDeclaration(users, name.Name, declaration)
			}
		default:
			return true
		}
		return false
	})
}

func addDeclaration(users map[string][]string, name string, declaration ast.Node) {
	for node := range ast.Preorder(declaration) {
		switch used := node.(type) {
		case *ast.Ident:
			users[used.Name] = append(users[used.Name], name)
		case *ast.BasicLit:
			users[used.Value] = append(users[used.Value], name)
		}
	}
}
