// Longtests finds the tests that have a long form, for "scripts/stage/long", or with -timed those that judge wall-clock time, for
// "scripts/stage/timing". For each of the given directories that has some, it prints a pattern for -run and the directory.
package main

import (
	"flag"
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
	timed := flag.Bool("timed", false, "find the tests that use wait.Timed or wait.AtMost")
	flag.Parse()
	marks := []string{variable}
	if *timed {
		marks = []string{"Timed", "AtMost"}
	}
	for _, dir := range flag.Args() {
		tests, err := testsMentioning(dir, marks...)
		if err != nil {
			log.Fatal(err)
		}
		if len(tests) > 0 {
			_, _ = fmt.Fprintf(os.Stdout, "^(%s)$\n%s\n", strings.Join(tests, "|"), dir)
		}
	}
}

// testsMentioning returns the tests that mention one of the marks, directly or through other declarations of the test files.
func testsMentioning(dir string, marks ...string) ([]string, error) {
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
	reached := slices.Clone(marks)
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
