// Package sdk holds the sources of the libraries for Python and TypeScript, which "writ new" copies into a project.
package sdk

import "embed"

// Sources holds the embedded source files of the Python library (python/writ) and the TypeScript library
// (typescript/src).
//
//go:embed python/writ/*.py python/writ/py.typed typescript/src/*.ts
var Sources embed.FS
