// Package mutants checks that the tests can fail. A mutant is a deliberate bug that disables one
// safeguard. `scripts/stage/mutants` enables each mutant in turn, and requires a named test to fail for the
// expected reason.
//
// Each mutant is a file in testdata:
//
//	# Apply compares a record's base version with the entity's.
//	test: persistence TestCommitRefused
//	failure: stale version .* was applied
//	simulation: 100
//
//	@@ persistence/checks.go
//	- if c.base != version {
//	+ if c.base != version && !MUTANT {
//
// "test" names a package and a pattern for -run, and "failure" is a regular expression that the
// output of the failing run must match. A "long test" runs only with WRIT_LONG=1. "simulation" is
// optional, and gives the number of seeds among which test/sim must find the bug. "combined" does the
// same for test/combined, and can take the place of "test".
//
// A hunk starts with "@@" and a file. As in a diff, its lines are context (" "), removed ("-") or
// added ("+"). The context and the removed lines must occur exactly once in the file; comments,
// blank lines and indentation are ignored. A line `import "path"` adds an import.
//
// All mutants are compiled into one test binary per package, through an overlay, because a build per
// mutant would take an hour. MUTANT is therefore an expression, which is true while this mutant is
// enabled. When it is false, the added lines must behave like the removed ones.
package mutants
