// Package mutant switches safeguards off, one at a time, to prove that the tests
// notice. The switches exist only under the build tag "mutants"; without it [Off]
// is a constant that the compiler removes together with what it guards.
//
// `make mutants` runs the tests against each of them and prints what caught it.
package mutant
