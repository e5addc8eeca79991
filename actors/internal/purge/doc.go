// Package purge removes expired idempotency keys, deleted and idle entities, and their lanes from a shard.
package purge
