// Package gateway authorizes and routes every command. It is a node's gRPC
// server, for clients and for other nodes: it authenticates the token
// (credentials.go), checks its permissions (guard.go, permissions.go),
// validates the request (validator.go), and sends it to the leader of the
// entity's shard (router.go), where package actors executes it.
//
// A call enters through [EntityService]. The [Router] passes it to the local
// [Host] or, in one hop, to the [NodeService] of another node. A forwarded call
// is never forwarded again; the node that accepted it follows one redirect.
//
// Contract:
//
//   - Every error that leaves this package is a gRPC status from the table in
//     outcome.go, with google.rpc.ErrorInfo{reason, domain "writ"}. Inside the
//     process an error is an *[entity.Error] or the context's own error.
//   - NOT_EXECUTED is returned only if it is certain: the leader said so, or no
//     byte of the call was written to a connection. Whatever fails after that
//     is OUTCOME_UNKNOWN. The router retries after NOT_EXECUTED. It retries a
//     call of unknown outcome only once, and only if its leader stopped
//     responding and another has taken over (decision 0016).
//   - Messages are truncated to 2 KiB and details are bounded, so that the
//     trailers of an error fit the 8 KiB that the strictest gRPC clients
//     accept.
//   - The tenant is the credential's, or one that the credential may name.
//   - Each method needs the permission that permissions.go lists for it; others
//     are denied.
//   - Kinds and ids are UTF-8, because gRPC refuses other protobuf strings
//     before a service sees them. A binary idempotency key goes into
//     idempotency_key_bytes or the metadata idempotency-key-bin.
//
// These are limited: message size, calls and bytes in flight, commands in
// flight on one stream, streams of a connection, connections, texts and
// details. Beyond a bound the answer is RESOURCE_EXHAUSTED, and nothing was
// executed.
package gateway
