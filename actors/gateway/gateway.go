package gateway

import "writ/internal/api/gateway"

// Limits bound the requests and connections that a node accepts.
type Limits = gateway.Limits

// DefaultLimits returns the limits that a node uses unless it is given others.
func DefaultLimits() Limits { return gateway.DefaultLimits() }
