// Package client works out what operators ask and order: why an event waits, which lanes a
// verb would change, what needs attention. The command line and the console only show it.
//
// It knows a cluster by the operators' service alone, so it can do what the caller's
// token allows and no more.
package client
