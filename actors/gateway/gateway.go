package gateway

import "writ/base/apilimits"

// Limits bound the requests and connections that a node accepts.
type Limits = apilimits.Limits

// DefaultLimits returns the limits that a node uses unless it is given others.
func DefaultLimits() Limits { return apilimits.DefaultLimits() }
