// Package source turns webhooks, Kafka records and rows of a PostgreSQL outbox table into commands.
//
// Each source has one entity of its own, its intake. The intake holds the read positions, the counts, and the
// list of problems, which are records that had no effect or whose outcome is unknown.
//
// A webhook is submitted directly, under an idempotency key derived from its id, and then reported to the
// intake. Topics and tables are read by the node that leads the intake. The intake commits each new position
// together with one event per record, and that event carries the command to its entity. A record therefore
// takes effect once, however long the reader was interrupted.
//
// A source is no faster than its one intake. An intake for each partition would need a Kafka client and a set of lanes
// each. An event carries the original record too, because a route that is fixed after a rejection needs it. A rejected
// command is reported to the intake instead of refusing the event, which would hold up the entity's later records.
package source
