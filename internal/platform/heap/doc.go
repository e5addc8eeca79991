// Package heap lets a small heap grow to a floor before it is collected.
//
// Go collects whenever the heap has doubled. A node holds a few megabytes and makes
// hundreds a second, so it would spend a fifth of its time on collections that free
// memory which nobody needs.
package heap
