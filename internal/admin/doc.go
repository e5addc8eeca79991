// Package admin groups what operators use. server implements the admin services on a node, and client
// calls them on behalf of the command line and of the web console, which is in console. auditlog records
// admin operations, and guarantee reports whether the exactly-once guarantee currently holds.
package admin
