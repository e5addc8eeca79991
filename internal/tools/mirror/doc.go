// Package mirror keeps the latest states of entities in PostgreSQL, in one table for each kind.
//
// Each table follows one change stream that covers all tenants. A batch of rows commits together with the
// stream's cursor, and only if no other process has moved that cursor. Whenever the stream cannot tell what has
// changed (at first, and after a deploy, a restore or a long gap), all entities are copied into a pending table,
// which one transaction then merges into the user's table. Rows that the user's constraints refuse wait there too.
//
// The mirror never compares versions, because they start again after a purge and go back in a restore. It never
// replaces the user's table, because views and grants belong to it. With a stream for each tenant, a table would have
// many cursors, and no single transaction could switch it after a restore.
package mirror
