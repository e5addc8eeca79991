// Package source turns webhooks, Kafka records and PostgreSQL rows into commands.
//
// A webhook becomes a command whose idempotency key is the webhook's ID. A topic or table is read by
// the node that leads its intake, an ordinary entity that holds the read position. The intake commits
// the position together with one event per record, and that event carries the command to its entity.
package source
