// Package docs holds the pages of the manual that "writ new" writes into a project.
//
// Only the writ binary may import it, because a Go project's copy of Writ does not contain it.
package docs

import "embed"

// Pages holds the manual without its internals and images.
//
//go:embed README.md concepts/*.md guides/*.md operate/*.md reference/*.md start/*.md
var Pages embed.FS
