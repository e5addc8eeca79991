package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"

	"golang.org/x/tools/go/packages"
)

// load returns the declarations of all packages in a directory, by import path. It type-checks the
// source without function bodies, which takes seconds where compiling the release takes minutes.
// A package in rename gets that path in its types.
func load(dir string, rename map[string]string) (map[string]*types.Package, error) {
	roots, err := packages.Load(&packages.Config{
		Dir: dir, Env: append(os.Environ(), "CGO_ENABLED=0"),
		Mode: packages.NeedName | packages.NeedFiles | packages.NeedImports | packages.NeedDeps,
	}, "./...")
	if err != nil {
		return nil, err
	}
	fset := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for pkg := range packages.Postorder(roots) {
		if len(pkg.Errors) > 0 {
			return nil, fmt.Errorf("%s: %w", dir, pkg.Errors[0])
		}
		if checked[pkg.ID] != nil {
			continue
		}
		files := make([]*ast.File, len(pkg.GoFiles))
		for i, name := range pkg.GoFiles {
			if files[i], err = parser.ParseFile(fset, name, nil, parser.SkipObjectResolution); err != nil {
				return nil, err
			}
		}
		config := types.Config{IgnoreFuncBodies: true, Importer: importer{pkg, checked}}
		if checked[pkg.ID], err = config.Check(cmp.Or(rename[pkg.PkgPath], pkg.PkgPath), fset, files, nil); err != nil {
			return nil, err
		}
	}
	return checked, nil
}

// importer resolves the imports of one package among those that are already checked.
type importer struct {
	from    *packages.Package
	checked map[string]*types.Package
}

func (i importer) Import(path string) (*types.Package, error) {
	if pkg := i.from.Imports[path]; pkg != nil {
		return i.checked[pkg.ID], nil
	}
	return nil, fmt.Errorf("%s does not import %s", i.from.ID, path)
}
