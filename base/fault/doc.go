// Package fault provides fault injection. It names the points at which a crash must do no harm, so that tests
// can crash, stop or fail the process exactly there.
//
// [Point] has an effect only with the build tag "faults". Otherwise it returns nil, and the compiler removes
// the call. To arm a point, set the environment variable WRIT_FAULT to a comma-separated list of
// point=action, or send POST /debug/fault?point=…&action=…&hit=n to a node's HTTP port. With hit=n, the point
// lets n-1 hits pass first.
//
// The actions are:
//
//	crash  sends SIGKILL to the process
//	stop   sends SIGSTOP to the process
//	error  makes the operation fail
//	drop   loses a message
//	delay  waits 100 ms, or the duration in for=…
//	hold   blocks until the point is disarmed, like a frozen disk
//	none   disarms the point
//
// "error" and "drop" have no effect at a point after which nothing can fail. "hold", "delay" and "drop" repeat
// until the point is disarmed; the others happen once. Each action is logged to standard error, a delay only
// the first time.
//
// [Now] returns the wall clock. With the build tag, the environment variable WRIT_CLOCK or POST
// /debug/clock?offset=… shifts it, for example by 90s or -3h. Durations are measured with the monotonic
// clock, so the offset does not affect them.
package fault
