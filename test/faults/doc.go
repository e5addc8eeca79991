// Package faults kills real processes at the named points of base/fault and
// shows that nothing is lost, doubled or torn. [Cases] says which test attacks
// which point; a point that is not there, in [LeftToCombined] or in [LeftToPowerCuts] fails `scripts/stage/test-rest`.
// The tests that run processes need the build tag "faults": `scripts/stage/faults`.
package faults
