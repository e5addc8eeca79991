// Package pages checks README.md and the manual against the binary and the source tree. Its tests
// run every block of commands as a reader would, on isolated machines, and check that the
// subcommands, flags, tests, alerts and links that the text names exist. [Blocks] finds the blocks.
//
// [FillSnippets] copies the code of the guides from tested source files.
//
// The tests of this package, cmd/node/cli and cmd/node/node generate the reference pages with [Generated].
package pages
