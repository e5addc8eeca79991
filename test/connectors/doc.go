// Package connectors tests every connector against a server of its own: alone, and, with
// the build tag faults, behind a cluster whose leaders are killed. Both use the same
// receivers, which is why the tests are here and not beside each connector.
package connectors
