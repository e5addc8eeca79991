// Package fault provides fault injection: it names the points at which a crash must do no harm, so that
// tests can crash, stop or fail the process exactly there.
//
// [Point] does something only under the build tag "faults"; without it, it is a
// constant nil that the compiler removes. With it, a point is armed by the
// environment variable WRIT_FAULT (point=action, separated by commas) or, in a
// running node, by POST /debug/fault?point=…&action=…&hit=n on the HTTP port.
//
// Actions: crash (SIGKILL to itself), stop (SIGSTOP to itself), error (the
// operation fails), drop (the same; a message is lost), delay (100 ms, or for=…),
// hold (it hangs until the point is disarmed, as on a frozen disk). hit=n lets n-1
// hits pass; an armed point acts once, hold, delay and drop until disarmed by the
// action none. Whenever a point acts it says so on standard error, a delay only the
// first time. Some points come after what can no longer fail: error and drop do
// nothing there.
//
// [Now] is the wall clock. In a build with faults it is off by what the environment
// variable WRIT_CLOCK says, or POST /debug/clock?offset=… (90s, -3h; 0s: right
// again). Durations are measured by the monotonic clock, which nobody can set: they
// do not use it.
package fault
