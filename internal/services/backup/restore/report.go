package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"writ/base/metastate"
	"writ/base/record"
	"writ/persistence"
	"writ/persistence/replica"
)

// Report describes the new cluster's data, the data that it may lack, and possible duplicates.
type Report struct {
	// Done is true if the restore was carried out, and false if it was only previewed. The report of a preview
	// has no node, id, epoch or restore time for the new cluster.
	Done            bool      `json:"done"`
	Forced          bool      `json:"forced"`
	FormerClusterID string    `json:"former_cluster_id"`
	Cut             time.Time `json:"cut,omitzero"`
	Node            string    `json:"node,omitempty"`
	ClusterID       string    `json:"cluster_id,omitempty"`
	Epoch           uint64    `json:"epoch,omitempty"`
	// RestoredAt is the time of the restore. The old cluster may have executed any command that was issued
	// before this time, and even one that was issued later but before the new cluster was resumed. The outcome
	// of such a command is unknown unless the new cluster has its idempotency key.
	RestoredAt time.Time     `json:"restored_at,omitzero"`
	Shards     []ShardReport `json:"shards"`
	// Events counts the events that wait for delivery to entities. Sinks counts the waiting events of each
	// sink.
	Events    uint64            `json:"events"`
	Sinks     map[string]uint64 `json:"sinks"`
	Sources   []string          `json:"sources"`
	TimersDue uint64            `json:"timers_due"`
	Lanes     []Lane            `json:"lanes"`
	// PossiblyApplied lists the lanes that the restore has parked, because their destinations may already have
	// applied the events that are still waiting in them.
	PossiblyApplied []Lane `json:"possibly_applied,omitempty"`
	// PossiblyLost lists acknowledged events that their destinations have no record of. They were either lost,
	// or applied before a deleted entity was purged. Data of format 6 or later tells the two apart.
	PossiblyLost []Lane `json:"possibly_lost,omitempty"`
	// LanesMayBeIncomplete is true if lanes that were removed may have carried events that only one end has
	// recorded. Report.Lanes cannot list those.
	LanesMayBeIncomplete bool `json:"lanes_may_be_incomplete,omitempty"`
	// ReadModels lists the read models that may not match their journals. These are the destinations of
	// Report.Lanes, or all read models if that list may be incomplete.
	ReadModels []ReadModel `json:"read_models"`
	Damage     []string    `json:"damage"`
	// StableKeys is true if a sink call that the new cluster repeats has the same idempotency key as it had in
	// the old cluster.
	StableKeys  bool          `json:"stable_keys"`
	Uncommitted []Uncommitted `json:"uncommitted"`

	// See nodev1.Restore.
	appliedSurplus  int64
	uncountedEvents map[string]uint64
}

// Uncommitted is a change that is in the recovered data, although the old cluster might not have committed
// it.
type Uncommitted struct {
	Tenant string `json:"tenant"`
	Entity string `json:"entity"`
	// Command and Key are empty if an event caused the change. If the idempotency key is not valid UTF-8, it
	// is in KeyBytes instead of Key.
	Command  string `json:"command,omitempty"`
	Key      string `json:"key,omitempty"`
	KeyBytes []byte `json:"key_bytes,omitempty"`
	// Events is the number of events that the change emitted.
	Events int `json:"events"`
}

func (u Uncommitted) String() string {
	what := "a change without a key"
	if u.Command != "" {
		what = fmt.Sprintf("%q with key %q", u.Command, u.Key+string(u.KeyBytes))
	}
	return fmt.Sprintf("%q of tenant %q: %s; events: %d", u.Entity, u.Tenant, what, u.Events)
}

func (r *Report) addUncommitted(found replica.Uncommitted) {
	ref := found.Entity
	u := Uncommitted{Tenant: ref.GetTenant(), Entity: ref.GetKind() + "/" + ref.GetId(), Command: found.Key.GetCommandType(), Events: found.Events}
	if key := found.Key.GetKey(); utf8.Valid(key) {
		u.Key = string(key)
	} else {
		u.KeyBytes = key
	}
	r.Uncommitted = append(r.Uncommitted, u)
}

// ShardReport describes one shard.
type ShardReport struct {
	Shard uint32 `json:"shard"`
	// From names the directory or backup that the shard was taken from. It is empty if the shard was lost.
	From     string `json:"from"`
	Index    uint64 `json:"index"`
	Entities uint64 `json:"entities"`
	Keys     uint64 `json:"keys"`
	// LastCommand is when the newest key was accepted that is known to be committed.
	LastCommand time.Time `json:"last_command,omitzero"`
}

// These are the values of Lane.MissingAt.
const (
	// AtSource means that the destination has applied the events, but the emitter has lost the change that
	// emitted them.
	AtSource = "source"
	// AtDestination means that the destination has lost the events' effect, and the emitter cannot send them
	// again.
	AtDestination = "destination"
)

// Lane describes a range of a lane's events that only the emitter or only the destination has recorded.
type Lane struct {
	Tenant      string `json:"tenant"`
	Source      string `json:"source"`
	Destination string `json:"destination"`
	MissingAt   string `json:"missing_at"`
	First       uint64 `json:"first"`
	Last        uint64 `json:"last"`

	name persistence.LaneName
}

func (l Lane) String() string {
	if l.MissingAt == "" {
		return fmt.Sprintf("%q → %q of tenant %q, events %d to %d", l.Source, l.Destination, l.Tenant, l.First, l.Last)
	}
	return fmt.Sprintf("%q → %q of tenant %q, whose %s lacks events %d to %d", l.Source, l.Destination, l.Tenant, l.MissingAt, l.First, l.Last)
}

func newReport(m *Material) *Report {
	r := &Report{
		Forced: m.Cut.IsZero(), FormerClusterID: m.Meta.GetClusterId(), Cut: m.Cut.UTC(), Sinks: map[string]uint64{}, Lanes: []Lane{},
		Sources: append([]string{}, slices.Sorted(maps.Keys(m.Meta.GetSources()))...), Damage: append([]string{}, m.Damage...),
		StableKeys: stableKeys(m.Meta), Uncommitted: []Uncommitted{}, ReadModels: []ReadModel{},
	}
	for name := range m.Meta.GetSinks() {
		r.Sinks[name] = 0
	}
	return r
}

func newLane(name persistence.LaneName, missingAt string, first, last uint64) Lane {
	from, to := name.Source, name.Destination
	return Lane{from.Tenant, from.Kind + "/" + from.ID, to.Kind + "/" + to.ID, missingAt, first, last, name}
}

// losses returns the listed lanes in the form that the new cluster keeps for its sagas.
func (r *Report) losses() (all []metastate.Loss) {
	for _, l := range r.Lanes {
		all = append(all, metastate.Loss{Source: l.name.Source, Destination: l.name.Destination, AtSource: l.MissingAt == AtSource})
	}
	return all
}

func (r *Report) addWaiting(kind string, events uint64) {
	if _, sink := r.Sinks[kind]; sink {
		r.Sinks[kind] += events
	} else {
		r.Events += events
	}
}

// completeUntil returns the field complete_until of the restore: the time up to which all shards have their commands.
func (r *Report) completeUntil() int64 {
	if !r.Forced {
		return 0
	}
	oldest := slices.MinFunc(r.Shards, func(a, b ShardReport) int { return a.LastCommand.Compare(b.LastCommand) }).LastCommand
	if oldest.IsZero() {
		return 1
	}
	return oldest.UnixNano()
}

// timersPage is the number of timers that are read at a time.
const timersPage = 1000

// addShard audits a shard and adds it to the report. Audit findings are reported, but do not stop the
// restore, because the former cluster had the same content and there may be no other copy.
func (r *Report) addShard(ctx context.Context, store persistence.Orphan, shard Shard) error {
	for _, u := range shard.Uncommitted {
		r.addUncommitted(u)
	}
	counted, err := store.Audit(ctx)
	if err != nil {
		return err
	}
	s := ShardReport{Shard: store.Meta().GetShard(), From: shard.From, Index: counted.Index, Entities: counted.Entities, Keys: counted.KeysLive}
	if len(counted.Findings) > 0 {
		r.Damage = append(r.Damage, fmt.Sprintf("shard %d will not pass the audit: %s", s.Shard, strings.Join(counted.Findings, "; ")))
	}
	at := store.LastAccepted()
	if shard.LastCommitted != nil {
		at = min(at, *shard.LastCommitted)
	}
	if at != 0 {
		s.LastCommand = time.Unix(0, at).UTC()
	}
	r.Shards = append(r.Shards, s)
	for after := (record.Position{}); ; {
		due, _, err := store.DueTimers(after, time.Now().UnixNano(), timersPage)
		if err != nil || len(due) == 0 {
			return err
		}
		for _, timer := range due {
			after = timer.Position
			if timer.Role().HoldsWork() {
				r.TimersDue++
			}
		}
	}
}
