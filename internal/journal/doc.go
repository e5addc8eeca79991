// Package journal implements journals and projections with the tables, lanes and indexes of
// entities. It does no I/O: the runtime calls it inside an entity's turn, and commits what it
// adds to the handler's context.
//
//   - A journal is a range of its entity's table entries. The entity's header holds how far the
//     journal was sent to each revision of each read model. That position commits together with
//     the events that carry the entries, and lanes apply each event once (source.go).
//   - An entity of a read model has a slot for each revision. One slot is its state, and the
//     others are hidden in its tables (model.go).
//   - Hidden indexes, computed from the header, say which entities have work left (index.go).
//     Package query walks them, and has each such entity tended.
//   - One entity per tenant, the ledger, decides which revisions serve, and counts the entries
//     that they can no longer get (ledger.go).
//
// Decision 0040 gives the reasons.
package journal
