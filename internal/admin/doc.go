// Package admin groups what operators use. server implements the admin services on a node, client calls
// them for the command line and for console, the web page. auditlog records admin operations, and
// guarantee reports whether the exactly-once guarantee currently holds.
package admin
