// Package transport carries Raft messages and snapshots between the nodes of a cluster.
//
// All groups of a node share one [Transport]. Every connection opens with a handshake that names the cluster
// and the incarnations of both nodes (handshake.go). It then carries either messages (messages.go) or one
// snapshot (snapshot.go).
package transport
