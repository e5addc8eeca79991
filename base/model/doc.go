// Package model defines what all layers of Writ say about entities, without the Go types of an application:
//
//   - An entity's name is a [Ref].
//   - A call that does not succeed ends with a [Rejection], which is stored, or with an [Error], which is not.
//   - A kind is a [Definition], which has a [Handler] for each message. A node's kinds form its [Registry].
//   - A [Run] holds the input and the results of one run of a handler.
//   - A command's identity is its [Fingerprint].
//   - A stored time is in Unix nanoseconds (see [Nanos]), and Writ's own timers have reserved names.
//
// Applications use package entity, which adds the types, and has aliases for the names that they need. The runtime
// uses this package directly. A member of an aliased type is promised to applications only if the alias's comment
// lists it.
package model
