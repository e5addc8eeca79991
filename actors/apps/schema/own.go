package schema

import "google.golang.org/protobuf/reflect/protoreflect"

// OwnMessage reports whether Writ itself defines a stored message. The cluster's format decides which of its
// fields are written, so comparing its definitions in two binaries says nothing about a rollback.
func OwnMessage(name protoreflect.FullName) bool {
	switch name.Parent() {
	case "writ.node.v1", "writ.sink.v1", "writ.source.v1", "writ.journal.v1":
		return true
	}
	return false
}
