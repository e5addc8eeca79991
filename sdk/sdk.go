// Package sdk holds the sources of the libraries for Python and TypeScript, which "writ new" copies into a project.
package sdk

import "embed"

// Sources has the directories python/writ and typescript/src.
//
//go:embed python/writ/*.py python/writ/py.typed typescript/src/*.ts
var Sources embed.FS
