// Package relay delivers the events in entities' outboxes.
//
// A relay is a child actor of an entity's activation. It owns the entity's lanes (one ordered stream
// of events per destination), retries failed deliveries, and records acknowledgements in the Raft log.
// The [Sender] packs the deliveries of all relays on a node into batches.
package relay
