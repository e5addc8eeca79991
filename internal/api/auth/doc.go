// Package auth decides who a caller is and what the caller may do.
//
// [Credentials] turn a bearer token into an [Identity]. permissions.go lists the [Permission] that each
// gRPC method needs, and nobody may call a method that is not listed. Nodes identify themselves to each
// other with a [NodeSecret].
package auth
