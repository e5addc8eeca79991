// Package userjson reads hand-edited JSON files, and reports errors in them so that they are easy to
// fix.
package userjson
