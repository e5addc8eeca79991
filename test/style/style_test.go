package style

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// These limits leave a tenth above the aims of 6,000 lines and 70 methods, so that a small change does
// not force a split.
const (
	maxPackageLines = 6600
	maxMethods      = 77
)

// largePackage has one short file per subcommand, and is easier to search as a whole.
const largePackage = "cmd/node/cli"

// product parses all hand-written product code, by directory.
func product(t *testing.T) (*token.FileSet, map[string][]*ast.File) {
	t.Helper()
	t.Chdir("../..")
	positions, packages := token.NewFileSet(), map[string][]*ast.File{}
	if err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "test", "testdata", "dist", "data"}, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, ".pb.go"):
			return nil
		}
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		dir := filepath.ToSlash(filepath.Dir(path))
		packages[dir] = append(packages[dir], file)
		return err
	}); err != nil || len(packages[largePackage]) == 0 {
		t.Fatalf("read %d packages: %v", len(packages), err)
	}
	return positions, packages
}

func TestPackagesAndTypesStaySmall(t *testing.T) {
	positions, packages := product(t)
	for dir, files := range packages {
		lines, methods := 0, map[string]int{}
		for _, file := range files {
			lines += positions.File(file.Pos()).LineCount()
			for _, decl := range file.Decls {
				if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
					methods[receiver(f)]++
				}
			}
		}
		if lines > maxPackageLines && dir != largePackage {
			t.Errorf("package %s has %d lines: split it into packages with one job each", dir, lines)
		} else if lines > maxPackageLines*3/4 {
			t.Logf("package %s has %d lines", dir, lines)
		}
		for name, n := range methods {
			if n > maxMethods {
				t.Errorf("type %s in %s has %d methods: move one of its jobs into a type of its own", name, dir, n)
			} else if n > maxMethods*3/4 {
				t.Logf("type %s in %s has %d methods", name, dir, n)
			}
		}
	}
}

// receiver returns the name of a method's type.
func receiver(f *ast.FuncDecl) string {
	for n := range ast.Preorder(f.Recv.List[0].Type) {
		if name, ok := n.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}

// The header of an if or switch may declare variables or assign err. Any other statement there is a
// side effect that readers overlook.
func TestHeadersHideNoSideEffects(t *testing.T) {
	positions, packages := product(t)
	for _, files := range packages {
		for _, file := range files {
			for n := range ast.Preorder(file) {
				var header ast.Stmt
				switch s := n.(type) {
				case *ast.IfStmt:
					header = s.Init
				case *ast.SwitchStmt:
					header = s.Init
				}
				if header != nil && !declaresOrAssignsErr(header) {
					t.Errorf("%s: move this statement to a line of its own", positions.Position(header.Pos()))
				}
			}
		}
	}
}

func declaresOrAssignsErr(s ast.Stmt) bool {
	assign, ok := s.(*ast.AssignStmt)
	if !ok {
		return false
	}
	last, named := assign.Lhs[len(assign.Lhs)-1].(*ast.Ident)
	return assign.Tok == token.DEFINE || named && last.Name == "err"
}
