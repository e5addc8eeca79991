// Package query tells what there is: lists, counts, histories and streams of changes. It
// reads stores and activates no entity.
//
// The node that a client calls asks one replica of each shard for a bounded piece
// ([Catalog.Search]) and puts the pieces together. No node keeps anything between two pieces:
// page tokens and cursors say all, so they hold everywhere. A replica reads in steps of some
// hundred entities, between which Apply goes on, and rests after long pieces while commands
// flow.
//
// The only thing written is the index values of entities that lack them ([Catalog.Run]).
package query
