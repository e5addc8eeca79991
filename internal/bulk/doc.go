// Package bulk submits a file of commands, as "writ submit --file" does.
//
// A regular file is checked completely before anything is sent; a pipe is checked line by line.
// Commands for the same entity are sent in file order, and others concurrently. A command also
// waits for the events that earlier lines send to its entity. Memory use is bounded however long
// the file is. Every line has an idempotency key, so an interrupted file can be sent again.
package bulk
