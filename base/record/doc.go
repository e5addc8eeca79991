// Package record computes and interprets the fields of a shard's stored records: the role of a timer, the cause and the
// chain of an event, the reason why work has stopped, and the patch of a state. These values are stored, so their
// meaning must never change.
package record
