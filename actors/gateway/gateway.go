package gateway

import "writ/base/rpc"

// Limits bound the requests and connections that a node accepts.
type Limits = rpc.Limits

// DefaultLimits returns the limits that a node uses unless it is given others.
func DefaultLimits() Limits { return rpc.DefaultLimits() }
