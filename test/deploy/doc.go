// Package deploy tests the second deploy of an application: it replaces an earlier version of
// examples/billing by the current one, on real processes under load.
package deploy
