// Package journal implements journals and read models on top of the tables, lanes and indexes of entities. It
// does no I/O. The runtime calls it while an entity handles a message. This package adds its changes to the
// handler's context, and the runtime commits them.
//
// A journal is a numbered list of events, which are called its entries. It is stored in the tables of the
// entity that keeps it. A read model is a kind whose entities are computed from journals: a function called a
// fold applies each entry to the state of one such entity. Each version of a read model's folds is a
// revision. Several revisions can exist at once, but only one, the serving revision, answers reads.
//
// Entries travel to a read model in events that are called feeds. A value in each entity's tables, called its
// header, stores how far the entity's journals have been sent to each revision. That position is committed
// together with the feeds, and lanes apply each event once, so each entry is folded once (source.go).
//
// An entity of a read model keeps separate data, called a slot, for each revision. The slot of the serving
// revision is shown as the entity's state. The other slots are hidden in the entity's tables (model.go,
// fold.go).
//
// Hidden indexes, which are computed from the header, mark the entities that have background work left
// (index.go). Package query scans these indexes, and asks each marked entity to do that work, which is called
// maintenance.
//
// Each tenant has one internal entity, the ledger, that decides which revisions serve. The ledger also counts
// the entries that were removed before a revision received them (ledger.go).
//
// The serving revision only increases, so a leader with stale information can only delay a switch. The ledger refuses a
// switch if entries were lost, because the old revision may be the only data that includes them. Entries age by log
// time, because a wrong wall clock would remove them early.
package journal
