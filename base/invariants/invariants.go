// Package invariants checks a component's invariants in binaries that are built with the tag "selfcheck", as
// the combined test and the simulation are. Other binaries pay nothing, because the compiler removes the check:
//
//	if invariants.Enabled {
//		invariants.Check(logger, l.checkOrder())
//	}
//
// The tag "invariants" is Pebble's. With it, Pebble chooses how to seek by an iterator's address, so seeds do not repeat.
package invariants

import "log/slog"

// Violated is the message with which [Check] logs a violation. Tests look for it in their nodes' logs.
const Violated = "an invariant is violated"

// Check logs a violation and panics, unless it is nil. The panic alone would go unnoticed, because actors and
// replicas recover from panics.
func Check(logger *slog.Logger, violation error) {
	if violation != nil {
		logger.Error(Violated, slog.Any("error", violation))
		panic(violation)
	}
}
