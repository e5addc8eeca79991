// Package auth decides who a caller is and what the caller may do.
//
// [Credentials] turn a bearer token into an [Identity]. The token is either static and listed in the token table, or a
// JSON Web Token that matches a rule in the issuers file. permissions.go lists the [Permission] that each gRPC method
// needs and the [Place] where it runs. Nobody may call a method that is not listed. Nodes identify themselves to each
// other with a [NodeSecret].
package auth
