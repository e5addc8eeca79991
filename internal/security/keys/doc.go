// Package keys keeps a node's certificates, gossip keys and tokens as their files say, and
// compares them with those of the other nodes.
//
// All three rotate alike: the operator changes a file on every node, and waits until all agree
// before the next step. Files are compared by content, since Kubernetes swaps links and leaves
// no time to go by. A file that cannot be used changes nothing, and is named until it is fixed.
package keys
