// Package tenantguard keeps new tokens from hiding the data that a cluster has stored without them.
//
// A node without tokens serves the tenant "default", and a node with tokens serves each token's tenant. If these
// differ while a cluster is being secured, the same client sees its entities on one node and empty ones on the next,
// where a retried command would be executed again. The [Guard] refuses such calls while both kinds of node run, and
// warns for as long as no token can write to the data.
package tenantguard
