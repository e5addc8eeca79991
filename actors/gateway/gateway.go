// Package gateway names the limits of a node's API, for programs that set
// node.Limits. The API itself is in internal/api/gateway.
package gateway

import "writ/internal/api/gateway"

// Limits bound the requests and connections that a node accepts.
type Limits = gateway.Limits

// DefaultLimits returns the limits that a node uses unless it is given others.
func DefaultLimits() Limits { return gateway.DefaultLimits() }
