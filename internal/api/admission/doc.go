// Package admission protects a node from overload, and its tenants from each other.
//
// A [Gate] limits the calls in progress and their memory, and [Connections] limits the open connections.
// Both divide the capacity fairly among tenants. They refuse excess load with OVERLOADED instead of
// queueing it.
package admission
