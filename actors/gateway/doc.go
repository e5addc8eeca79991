// Package gateway names the limits of a node's API, for programs that set
// node.Limits. The API itself is in internal/api/gateway.
package gateway
