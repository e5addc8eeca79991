// Package testutil has what the tests of several layers share: waits, the selection of long suites, and stand-ins for
// DNS and for a shard's leadership.
package testutil
