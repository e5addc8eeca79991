// Package gate protects a node from overload, and its tenants from each other.
//
// A [Gate] limits the calls in progress and their memory, and [Connections] limits the open connections.
// Both divide the capacity fairly among tenants. While the node's CPUs are busy, commands and reads wait at
// the gate in a queue that package delay bounds. Excess load is refused with OVERLOADED.
package gate
