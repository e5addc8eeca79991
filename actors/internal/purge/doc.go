// Package purge removes expired idempotency keys, finished sagas, deleted and idle entities, and idle lanes from a shard.
package purge
