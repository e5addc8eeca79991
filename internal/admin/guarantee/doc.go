// Package guarantee judges what a cluster promises: whether a contract can be kept, which
// preconditions one node sees met, and what the views of all nodes say together. It looks at
// nothing itself, and is given an [Observation].
package guarantee
