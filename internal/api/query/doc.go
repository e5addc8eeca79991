// Package query lists and counts entities, and serves their histories and change streams. It reads the
// stores directly and activates no entity.
//
// The node that a client calls asks one replica of each shard for a bounded partial result
// ([Service.Search]) and merges the results. Nodes keep no state between requests: page tokens and
// cursors are self-contained and valid on any node. A replica reads a few hundred entities at a time so
// that it does not block Apply, and throttles long scans while commands are running.
//
// Its only writes backfill missing index values ([Service.Run]).
package query
