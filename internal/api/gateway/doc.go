// Package gateway is a node's gRPC server, for clients and for other nodes.
//
// A client's call enters through [EntityService] or [CatalogService]. The gateway authenticates it and
// checks its permissions (guard.go, package auth), admits it (package admission) and validates it
// (validator.go). Package route then carries it to the leader of the entity's shard, where package actors
// executes it. Calls from other nodes enter through [NodeService].
//
// The gateway guarantees the following:
//
//   - Every error that a service returns is a gRPC status made by package rpc.
//   - The tenant of a call is the token's own, or one that the token may name.
//   - Each method needs the permission that package auth lists for it. Unlisted methods are denied.
//   - A call that exceeds a limit of package rpc is not executed.
//
// Kinds and ids must be UTF-8, because gRPC refuses other protobuf strings before a service sees them. A
// binary idempotency key goes into idempotency_key_bytes or the metadata idempotency-key-bin.
package gateway
