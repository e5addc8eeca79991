// Package crashloop detects commands, queries and events whose handler crashes the process, so that they can
// be stopped instead of crashing one node after another. It records the messages that are being handled, and
// counts them after a crash.
//
// One crash proves nothing, because other handlers ran at the same time. A message is stopped only if it is
// found repeatedly. Its count is cleared once its handler returns without a crash, whatever the result.
//
// The counts of all nodes are stored in the meta group. Each node also keeps its own in a file, because a
// handler that crashes every node leaves no majority to write to.
package crashloop
