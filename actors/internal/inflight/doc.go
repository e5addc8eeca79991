// Package inflight builds the entries of the in-flight journal, in which a node records the messages that its
// handlers are working on. After a crash, the entries show which messages may have caused it (see package
// crashloop).
package inflight
