// Package protoref converts between an entity's name in Go and its form in log records.
package protoref
