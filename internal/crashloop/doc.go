// Package crashloop detects commands, queries and events whose handler crashes the process, so that
// they can be stopped instead of crashing one node after another.
//
// It journals the work in flight and counts it after a crash. One crash proves nothing, because other
// handlers ran at the same time. Only work that is found repeatedly is stopped, and its count is
// cleared once its handler returns without a crash, whatever the result.
//
// The counts of all nodes are stored in the meta group. Each node also keeps its own in a file, because
// a handler that crashes every node leaves no majority to write to.
package crashloop
