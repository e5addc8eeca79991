package purge

import (
	"writ/base/model"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Store is the part of a shard's store that the purger reads.
type Store interface {
	Entity(ref model.Ref) (*recordv1.EntityRecord, error)
	Lane(source, destination model.Ref) (*recordv1.Lane, error)
	Destinations(source, after model.Ref, waiting bool, limit int) ([]model.Ref, error)
	// Range returns the range of hashes that the shard owns.
	Range() sharding.Range
	Expirable(logTime int64) (throughGeneration uint64, ok bool)
	// AppliedLogTime returns the log time that the store has applied, from which a new leader's clock would
	// continue. It also reports whether any idempotency keys are stored.
	AppliedLogTime() (logTime int64, hasKeys bool)
	// UsesPurge reports whether the shard has ever scheduled anything for removal, or removed it.
	UsesPurge() bool
	DueEntities(logTime int64, limit int) ([]model.Ref, error)
	// NextDue returns the earliest log time at which an entity is due to expire or to be purged, or 0 if
	// there is none.
	NextDue() (int64, error)
	// ScanDue yields up to limit entities of the wanted kinds. Each comes with its entity record, which says
	// when it is due to expire or to be purged, but omits the content of the state. ScanDue returns the
	// position at which to continue, or "" at the end.
	ScanDue(from string, limit int, wanted func(kind string) bool, yield func(model.Ref, *recordv1.EntityRecord)) (string, error)
	// DroppedEntities returns deleted entities whose table entries or timers are not all removed yet: up to
	// limit for each of the two.
	DroppedEntities(limit int) ([]model.Ref, error)
	QueuedLanes(afterSource, afterDestination model.Ref, limit int, yield func(source, destination model.Ref)) error
	Peers(ref model.Ref, limit int) (destinations, sources []model.Ref, err error)
	// LanesRemovedThrough returns the log time up to which idle lanes may have been removed. No lane that the
	// shard has removed as idle was used after that time.
	LanesRemovedThrough() (int64, error)
	// ScanIdle reads one page of up to limit items, starting at the given position. If the parameter "marks"
	// is true, the items are the shard's applied marks. Otherwise they are its lanes that have no waiting
	// events. ScanIdle yields each item that the function "idle" accepts. It returns the position of the next page, or ""
	// at the end.
	ScanIdle(marks bool, from string, limit int, wanted func(kind string) bool,
		idle func(source, destination model.Ref, usedAt int64) bool, yield func(*recordv1.IdleLane)) (string, error)

	// HasFinished reports whether any timeline or claim is stored apart, and DueFinished lists those that are due.
	HasFinished() bool
	DueFinished(after record.Position, until int64, limit int) (due []record.DueTimer, next int64, err error)
	// Timelines returns when one such timeline of an entity is due, or 0, and a log time after which none was removed.
	Timelines(ref model.Ref) (due, removedAt int64, err error)
	Timer(ref model.Ref, name string) (*recordv1.Timer, error)
}
