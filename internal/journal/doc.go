// Package journal implements journals and read models on top of the tables, lanes and indexes of entities. It
// does no I/O. The runtime calls it while an entity handles a message, and commits the changes that it adds
// to the handler's context.
//
// A journal is a range of its entity's table entries. The entity's header, another table entry, stores how
// far the journal was sent to each revision of each read model. That position commits together with the
// events that carry the entries (the feeds), and lanes apply each event once (source.go).
//
// An entity of a read model has a slot for each revision. The slot of the serving revision is shown as the
// entity's state, and the others are hidden in its tables (model.go, fold.go).
//
// Hidden indexes, computed from the header, mark the entities that have work left (index.go). Package query
// scans them, and asks each marked entity to do maintenance.
//
// One entity per tenant, the ledger, decides which revisions serve, and counts the entries that were removed
// before a revision got them (ledger.go).
//
// Decision 0040 gives the reasons.
package journal
