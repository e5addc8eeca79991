// Package admin groups the packages that serve operators. Package server implements the admin services on a
// node, and package client calls them for the command line and for the web console in package console.
// Package auditlog records admin operations, guarantee evaluates whether the exactly-once guarantee holds,
// and background runs two control loops.
package admin
