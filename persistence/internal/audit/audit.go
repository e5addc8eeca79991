// Package audit recounts a shard's stored data. It reports where the data does not match the shard's counters
// or hashes, and where two parts of the data contradict each other.
package audit

import (
	"fmt"
	"strings"

	"github.com/cespare/xxhash/v2"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// maxFindings limits the findings of one audit. If there are more, one extra finding says how many were
// omitted.
const maxFindings = 100

// Report is the result of recounting one shard at one Raft log index. Unless noted, the numbers are counted
// from the stored data, not taken from the shard's counters.
type Report struct {
	Index uint64
	Term  uint64
	// Hash is the state hash at Index.
	Hash []byte

	Entities uint64
	// Purged is the number of purged entities. The sums below include the counters of those entities and
	// their lanes.
	Purged   uint64
	KeysLive uint64
	// KeysExpired is the number of idempotency keys that have expired. It is taken from the shard's counters,
	// because the keys themselves are gone.
	KeysExpired uint64
	// Effects is the number of commands that have had an outcome stored, summed over all entities. In a
	// consistent shard it is KeysLive + KeysExpired.
	Effects uint64
	// These fields count the events of all lanes. Numbered counts every event that was added to a lane. The
	// others count those that were acknowledged, were skipped, or still wait in the outbox.
	Numbered  uint64
	Confirmed uint64
	Skipped   uint64
	Pending   uint64
	// Parked is the number of parked lanes.
	Parked uint64
	// Applied is the number of incoming events that were applied, according to the applied marks.
	Applied uint64
	// Findings describes each inconsistency.
	Findings []string
	// Differences lists the cases in which a new leader's state hash differed from this replica's. It covers
	// the time since the store was opened. An item may be out of date, because that leader's replica may have
	// been repaired in the meantime.
	Differences []string
}

// auditor recounts the content of one scan.
type auditor struct {
	*shardfile.Scan
	*Report
	hashes   [codec.BucketCount + 1]uint64
	digest   *xxhash.Digest
	versions uint64
	indexed  uint64 // expected hash of the indexes bucket
	due      uint64 // expected hash of the purge queue, computed from the entities' due times
	epochs   uint64 // highest epoch of an applied mark
	balance  uint64 // the weighted events of all entities, less those of their lanes (see auditor.emitters)
	omitted  int    // findings beyond the limit

	repliesCounted, replyTimers uint64
}

// Run audits the shard data that the given scan reads. It does not read the idempotency
// keys in the file, but takes their counts from the header of each key generation. An error means that the
// audit could not be finished.
func Run(scan *shardfile.Scan) (*Report, error) {
	report := &Report{
		Index:       scan.Header.Index,
		Term:        scan.Header.Term,
		Hash:        codec.HashBytes(codec.ContentHash(scan.Header)),
		KeysExpired: scan.Header.Counters.KeysExpired,
		Findings:    []string{},
	}
	return report, (&auditor{Scan: scan, Report: report, digest: xxhash.New()}).count()
}

func (a *auditor) count() error {
	for _, part := range []func() error{
		a.entities, a.keys, a.lanes, a.marks, a.parked, a.timers, a.finished, a.replies, a.tables, a.indexes, a.purges, a.emitters,
	} {
		if err := part(); err != nil {
			return err
		}
	}
	a.conclude()
	return nil
}

func (a *auditor) find(format string, args ...any) {
	if len(a.Findings) >= maxFindings {
		a.omitted++
		return
	}
	a.Findings = append(a.Findings, fmt.Sprintf(format, args...))
}

// every calls visit for each key in a bucket. It also adds each key and its value to the hash that the audit
// computes for the bucket.
func (a *auditor) every(b codec.Bucket, visit func(key string, value []byte) error) error {
	return a.Each(b, "", func(key string, value []byte) error {
		a.hashes[b] += codec.PairHash(a.digest, b, key, value)
		return visit(key, value)
	})
}

func (a *auditor) entities() error {
	return a.every(codec.StateBucket, func(key string, value []byte) error {
		_, subkey, err := codec.CutRef(key)
		if err != nil {
			a.find("state: %v", err)
			return nil
		}
		if subkey != "\x00" {
			return nil
		}
		v, err := codec.ParseEntity(value)
		if err != nil {
			a.find("state: %q: %v", key, err)
		}
		a.expectIndexed(key, v.Indexed)
		if v.Due != 0 {
			a.due += codec.PairHash(a.digest, codec.PurgeBucket, codec.PurgeDueKey(v.Due, key), []byte(codec.Present))
		}
		a.balance += weight(key) * (v.Sequence - v.Retired)
		a.repliesCounted += v.Replies
		a.Entities++
		a.Effects += v.Decided
		a.versions += v.Version
		return nil
	})
}

func (a *auditor) keys() error {
	stored := a.File().Keys()
	for _, n := range a.Numbers {
		header := a.Generations[n]
		keys, hash := stored[n].Keys, stored[n].Hash
		c := a.UnflushedKeys(n)
		for ok := c.First(); ok; ok = c.Next() {
			keys++
			hash += codec.PairHash(a.digest, codec.IdemBucket, c.Key(), c.Value())
		}
		a.hashes[codec.IdemBucket] += hash
		if keys != header.Keys || hash != header.Hash {
			a.find("generation %d holds %d keys with hash %016x, its header says %d, %016x", n, keys, hash, header.Keys, header.Hash)
		}
		a.KeysLive += keys
	}
	return nil
}

// lanes checks each lane against its events. It reads the lanes and the outbox together, because both are
// ordered by the lane's key.
func (a *auditor) lanes() error {
	events := a.Cursor(codec.OutboxBucket, "")
	more := events.First()
	err := a.every(codec.LanesBucket, func(key string, value []byte) error {
		lane, err := codec.ParseLane(value)
		source, _, rest, e := codec.CutLane(key)
		if err != nil || e != nil || rest != "" {
			a.find("lane %q cannot be read", key)
			return nil
		}
		for ; more && events.Key() < key; more = events.Next() {
			a.strayEvent(events)
		}
		next := lane.Acked + 1
		for ; more && strings.HasPrefix(events.Key(), key); more = events.Next() {
			if err := a.Step(); err != nil {
				return err
			}
			a.event(events)
			if got := codec.ReadNumber(events.Key()[len(key):]); len(events.Key()) != len(key)+codec.NumberSize || got != next {
				a.find("lane %q: found event %d where event %d should be", key, got, next)
			}
			next++
		}
		if next != lane.Numbered+1 {
			a.find("lane %q: %d events are in the outbox, should be %d", key, next-lane.Acked-1, lane.Pending())
		}
		a.Numbered += lane.Events()
		a.Confirmed += lane.Acked - lane.Base
		a.Skipped += lane.Skipped
		if lane.Status == recordv1.Lane_PARKED {
			a.Parked++
		}
		if indexed := a.Get(codec.ParkedBucket, key).Exists(); indexed != (lane.Status != recordv1.Lane_ACTIVE) {
			a.find("lane %q is %v, listed as stopped: %t", key, lane.Status, indexed)
		}
		if lane.Closing && !a.Get(codec.PurgeBucket, codec.PurgeLane+key).Exists() {
			a.find("lane %q is closing, but not queued", key)
		}
		a.balance -= weight(codec.StateKey(source)) * lane.Events()
		return nil
	})
	if err != nil {
		return err
	}
	for ; more; more = events.Next() {
		a.strayEvent(events)
	}
	return nil
}

func (a *auditor) event(c *shardfile.Cursor) {
	a.Pending++
	a.hashes[codec.OutboxBucket] += codec.PairHash(a.digest, codec.OutboxBucket, c.Key(), c.Value())
}

func (a *auditor) strayEvent(c *shardfile.Cursor) {
	a.event(c)
	a.find("event %q is in no lane", c.Key())
}

// weight returns the factor of an entity's events in auditor.balance. It is odd, so that no product overflows to 0.
func weight(stateKey string) uint64 { return xxhash.Sum64String(stateKey) | 1 }

// emitters checks that each entity's lanes have numbered the events that it has emitted. That takes a random read
// for each emitter, so it is done only if the balance shows a difference.
func (a *auditor) emitters() error {
	if a.balance == 0 {
		return nil
	}
	var emitter model.Ref
	var numbered uint64
	// An emitter's lanes are stored next to each other.
	err := a.Each(codec.LanesBucket, "", func(key string, value []byte) error {
		lane, err := codec.ParseLane(value)
		source, _, rest, e := codec.CutLane(key)
		if err != nil || e != nil || rest != "" {
			return nil //nolint:nilerr // auditor.lanes has reported it
		}
		if source != emitter {
			a.emitter(emitter, numbered)
			emitter, numbered = source, 0
		}
		numbered += lane.Events()
		return nil
	})
	if err == nil {
		a.emitter(emitter, numbered)
	}
	return err
}

func (a *auditor) emitter(ref model.Ref, numbered uint64) {
	if ref == (model.Ref{}) {
		return
	}
	key := codec.StateKey(ref)
	v, _ := codec.ParseEntity(a.Get(codec.StateBucket, key).Value) // auditor.entities has reported an error
	if emitted := v.Sequence - v.Retired - a.PurgeNumber(codec.RetiredKey(key)); emitted != numbered {
		a.find("entity %v has emitted %d events, its lanes have numbered %d", ref, emitted, numbered)
	}
}

func (a *auditor) marks() error {
	return a.every(codec.AppliedBucket, func(key string, value []byte) error {
		v, err := codec.ParseMark(value)
		if _, _, rest, e := codec.CutLane(key); err != nil || e != nil || rest != "" {
			a.find("applied mark %q cannot be read", key)
			return nil
		}
		a.Applied += v.Events()
		a.epochs = max(a.epochs, v.Epoch)
		return nil
	})
}

func (a *auditor) parked() error {
	return a.every(codec.ParkedBucket, func(key string, _ []byte) error {
		if !a.Get(codec.LanesBucket, key).Exists() {
			a.find("lane %q is listed as stopped, but does not exist", key)
		}
		return nil
	})
}

func (a *auditor) tables() error {
	return a.every(codec.TablesBucket, func(string, []byte) error { return nil })
}

// conclude compares the recount with the counters and hashes that are stored in the shard file's header.
func (a *auditor) conclude() {
	n := a.Header.Counters
	for _, c := range []struct {
		what            string
		counted, stored uint64
	}{
		{"commands decided", a.Effects, n.Decided},
		{"commits", a.versions, n.Changes},
		{"live keys", a.KeysLive, n.KeysLive},
		{"effects beside keys live and expired", a.Effects, n.KeysLive + n.KeysExpired},
		{"events numbered", a.Numbered, n.Numbered},
		{"events acknowledged", a.Confirmed, n.Confirmed},
		{"events skipped", a.Skipped, n.Skipped},
		{"events in the outbox", a.Pending, n.RowsPending},
		{"lanes parked", a.Parked, n.LanesParked},
	} {
		if c.counted != c.stored {
			a.find("%s: counted %d, the counters say %d", c.what, c.counted, c.stored)
		}
	}
	// After a restore (when an applied mark has an epoch above 1), the shard's counter of applied events may
	// exceed the sum of the applied marks. A restored emitter reuses lane sequences. An event with a reused
	// sequence increases the counter, but not the sum.
	if a.Applied > n.Applied || (a.epochs <= 1 && a.Applied != n.Applied) {
		a.find("events applied: counted %d, the counters say %d", a.Applied, n.Applied)
	}
	for _, b := range codec.Buckets {
		if a.hashes[b] != codec.HashOf(a.Header, b) {
			a.find("bucket %s: the hash of its content is %016x, the header says %016x",
				codec.BucketNames[b], a.hashes[b], codec.HashOf(a.Header, b))
		}
	}
	if a.omitted > 0 {
		a.Findings = append(a.Findings, fmt.Sprintf("and %d more", a.omitted))
	}
}

// expectIndexed adds an entity's index keys to the expected hash of the indexes bucket. The audit later
// compares that hash with the hash of the bucket's actual content, and so need not look up each key.
func (a *auditor) expectIndexed(key string, indexed []byte) {
	for _, key := range codec.IndexKeys(key, indexed) {
		a.indexed += codec.PairHash(a.digest, codec.IndexesBucket, key, []byte(codec.Present))
	}
}

func (a *auditor) indexes() error {
	err := a.every(codec.IndexesBucket, func(string, []byte) error { return nil })
	if err == nil && a.hashes[codec.IndexesBucket] != a.indexed {
		a.find("the indexes do not hold the values that the entities name")
	}
	return err
}

// purges adds to the recount what purged entities, lanes and applied marks had counted before they were
// removed. It also checks the queue of entities that are due to expire or be purged against the due times in
// the entities' records.
func (a *auditor) purges() error {
	due := uint64(0)
	err := a.every(codec.PurgeBucket, func(key string, value []byte) error {
		if key[:1] == codec.PurgeTables && !a.Cursor(codec.TablesBucket, key[1:]).First() {
			a.find("the tables of %q are marked as dropped, but have no entries", key[1:])
		}
		if key[:1] == codec.PurgeRetired {
			a.balance -= weight(key[1:]) * codec.ReadNumber(string(value))
		}
		if key[:1] == codec.PurgeDue {
			due += codec.PairHash(a.digest, codec.PurgeBucket, key, value)
		}
		return nil
	})
	if due != a.due {
		a.find("the purge queue does not hold the times that the entities name")
	}
	t := a.PurgeTotals()
	a.Purged, a.Effects, a.versions = t.Entities, a.Effects+t.Decided, a.versions+t.Versions
	a.Numbered, a.Confirmed, a.Skipped = a.Numbered+t.Numbered, a.Confirmed+t.Numbered, a.Skipped+t.Skipped
	a.Applied += t.Applied
	if t.Applied > 0 {
		a.epochs = max(a.epochs, a.Header.Epoch) // assume the current epoch, because the epochs of removed applied marks are unknown
	}
	return err
}

// replies checks that the number of pending deferred replies in the entities' records equals the number of
// reply timers. Each pending reply is stored as one timer.
func (a *auditor) replies() error {
	if a.repliesCounted != a.replyTimers {
		a.find("pending replies: %d timers hold one, the entities count %d", a.replyTimers, a.repliesCounted)
	}
	return nil
}

// timers checks that each timer is in the index of due times, and that the index holds nothing else. It compares
// hashes, and looks up the keys only to name a difference.
func (a *auditor) timers() error {
	var expected, indexed uint64
	err := a.every(codec.TimersBucket, func(key string, value []byte) error {
		if codec.IsTimerDue(key, value) {
			indexed += xxhash.Sum64String(key)
			return nil
		}
		if codec.IsReplyKey(key) {
			a.replyTimers++
		}
		if due, ok := codec.TimerDueKey(key, value); ok {
			expected += xxhash.Sum64String(due)
		}
		return nil
	})
	if err != nil || indexed == expected {
		return err
	}
	return a.Each(codec.TimersBucket, "", a.lookUpTimer)
}

func (a *auditor) lookUpTimer(key string, value []byte) error {
	if !codec.IsTimerDue(key, value) {
		if due, ok := codec.TimerDueKey(key, value); ok && !a.Get(codec.TimersBucket, due).Exists() {
			a.find("timer %q is not in the index of times", key)
		}
		return nil
	}
	timer := key[1+codec.NumberSize:]
	if due, ok := codec.TimerDueKey(timer, a.Get(codec.TimersBucket, timer).Value); !ok || due != key {
		a.find("the index of times has %q, which is not a timer's time", key)
	}
	return nil
}
