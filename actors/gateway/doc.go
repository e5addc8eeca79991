// Package gateway exports the types of a node's API limits, so that programs can set node.Limits. The API
// itself is in internal/api/gateway.
package gateway
