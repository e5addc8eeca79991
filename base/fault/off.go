//go:build !faults

package fault

import (
	"net/http"
	"time"
)

// Enabled reports whether this binary has fault points.
const Enabled = false

// Point does nothing.
func Point(Name) error { return nil }

// Now is the wall clock.
func Now() time.Time { return time.Now() }

// Handler returns nil, because this build has no fault points.
func Handler() http.Handler { return nil }
