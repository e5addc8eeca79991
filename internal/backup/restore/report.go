package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"writ/actors/entity"
	"writ/persistence"
	"writ/persistence/replica"
	recordv1 "writ/proto/writ/record/v1"
)

// Report says what the new cluster has, what it may lack, and what may happen again.
type Report struct {
	// Done is false in a preview, which has no node, id, epoch or time either.
	Done            bool      `json:"done"`
	Forced          bool      `json:"forced"`
	FormerClusterID string    `json:"former_cluster_id"`
	Cut             time.Time `json:"cut,omitzero"`
	Node            string    `json:"node,omitempty"`
	ClusterID       string    `json:"cluster_id,omitempty"`
	Epoch           uint64    `json:"epoch,omitempty"`
	// RestoredAt: a key that was issued until then, or until the cluster is resumed, and is not
	// stored, has an unknown outcome.
	RestoredAt time.Time     `json:"restored_at,omitzero"`
	Shards     []ShardReport `json:"shards"`
	// Events wait for entities; Sinks counts those that wait for each sink.
	Events    uint64            `json:"events"`
	Sinks     map[string]uint64 `json:"sinks"`
	Sources   []string          `json:"sources"`
	TimersDue uint64            `json:"timers_due"`
	Lanes     []Lane            `json:"lanes"`
	// ReadModels are those that differ from their journals, because they are destinations of Lanes.
	ReadModels []ReadModel `json:"read_models"`
	Damage     []string    `json:"damage"`
	// StableKeys: calls that are made again have the idempotency keys that the old cluster gave them.
	StableKeys  bool          `json:"stable_keys"`
	Uncommitted []Uncommitted `json:"uncommitted"`
}

// Uncommitted is a change that is in the recovered data, and that the old cluster may never have committed.
type Uncommitted struct {
	Tenant string `json:"tenant"`
	Entity string `json:"entity"`
	// Command and Key are empty for a handled event. A key that is not UTF-8 is in KeyBytes.
	Command  string `json:"command,omitempty"`
	Key      string `json:"key,omitempty"`
	KeyBytes []byte `json:"key_bytes,omitempty"`
	// Events is the number that it emitted.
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
	// From is empty if nothing was left of the shard.
	From     string `json:"from"`
	Index    uint64 `json:"index"`
	Entities uint64 `json:"entities"`
	Keys     uint64 `json:"keys"`
	// LastCommand is when the newest key was accepted.
	LastCommand time.Time `json:"last_command,omitzero"`
}

// Which end of a lane lacks events.
const (
	// AtSource: the destination has applied them, and the source has lost their cause.
	AtSource = "source"
	// AtDestination: it has lost their effect, and the source cannot send them again.
	AtDestination = "destination"
)

// Lane names events, by lane sequence, that only one end of their lane knows of.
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

func (r *Report) addLane(name persistence.LaneName, missingAt string, first, last uint64) {
	from, to := name.Source, name.Destination
	r.Lanes = append(r.Lanes, Lane{from.Tenant, from.Kind + "/" + from.ID, to.Kind + "/" + to.ID, missingAt, first, last, name})
}

func (r *Report) addWaiting(kind string, events uint64) {
	if _, sink := r.Sinks[kind]; sink {
		r.Sinks[kind] += events
	} else {
		r.Events += events
	}
}

// timersPage bounds one read.
const timersPage = 1000

// addShard lists what a recount finds as damage, and goes on: the former cluster had the same
// content, and there may be no other copy.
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
	if at := store.LastAccepted(); at != 0 {
		s.LastCommand = time.Unix(0, at).UTC()
	}
	r.Shards = append(r.Shards, s)
	for at, more := "", true; more && err == nil; {
		more = false
		_, err = store.DueTimers(at, time.Now().UnixNano(), timersPage, func(position string, _ entity.Ref, _ string, _ *recordv1.Timer) {
			at, more = position, true
			r.TimersDue++
		})
	}
	return err
}
