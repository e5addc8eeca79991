// Package server says what operators are shown of a shard's store, and which change each of
// their orders makes. Its caller finds the leader, and commits the change.
package server
