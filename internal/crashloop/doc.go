// Package crashloop counts what handlers had in hand when a process ended.
//
// Such a thing is not proven guilty: other handlers ran beside it. Only what is found again
// and again is stopped, and its count is cleared once its handler has ended and the process
// has not, whatever the handler answered.
//
// The counts of all nodes stand in the meta group. Each node also keeps its own in a file,
// because a handler that ends every process leaves no majority to write to.
package crashloop
