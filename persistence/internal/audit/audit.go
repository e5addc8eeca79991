// Package audit recounts a shard's content, and reports where it contradicts its counters, its hashes
// or itself.
package audit

import (
	"fmt"
	"strings"

	"github.com/cespare/xxhash/v2"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// maxFindings bounds the findings of one audit; it says so when there are more.
const maxFindings = 100

// Report is what a recount of one shard at one index found. All numbers come from
// the buckets, unless said otherwise.
type Report struct {
	Index uint64
	Term  uint64
	// Hash is the state hash at Index.
	Hash []byte

	Entities uint64
	// Purged entities are gone. The sums below include what they and their lanes had counted.
	Purged   uint64
	KeysLive uint64
	// KeysExpired is from the counters: expired keys are gone.
	KeysExpired uint64
	// Effects is the sum of the entities' decided commands. In a consistent
	// shard it is KeysLive + KeysExpired.
	Effects uint64
	// Of all lanes: rows given a number, confirmed, skipped, and rows in the outbox.
	Numbered  uint64
	Confirmed uint64
	Skipped   uint64
	Pending   uint64
	// Parked is the number of parked lanes.
	Parked uint64
	// Applied is the sum of the applied lane sequences.
	Applied uint64
	// Findings describe the inconsistencies; empty if there are none.
	Findings []string
	// Differences from replicas that became leaders, as they were noticed since the
	// store was opened. Such a replica may have been fixed since.
	Differences []string
}

// auditor counts one view.
type auditor struct {
	*shardfile.Scan
	*Report
	hashes   [codec.BucketCount + 1]uint64
	digest   *xxhash.Digest
	versions uint64
	indexed  uint64 // the hash that the bucket indexes should have
	due      uint64 // and the purge queue
	epochs   uint64 // highest epoch of an applied mark
	source   entity.Ref
	sourceN  uint64 // rows numbered by source
	omitted  int    // findings beyond the limit

	repliesCounted, replyTimers uint64
}

// Run audits the content that a scan sees. It takes the keys that a packed file stores from the headers
// of their generations. An error means that the audit could not be finished.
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
	for _, part := range []func() error{a.entities, a.keys, a.lanes, a.marks, a.parked, a.timers, a.replies, a.tables, a.indexes, a.purges} {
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

// every visits a bucket and hashes it on the way.
func (a *auditor) every(b codec.Bucket, prefix string, visit func(key string, value []byte) error) error {
	return a.Each(b, prefix, func(key string, value []byte) error {
		a.hashes[b] += codec.PairHash(a.digest, b, key, value)
		return visit(key, value)
	})
}

func (a *auditor) entities() error {
	return a.every(codec.StateBucket, "", func(key string, value []byte) error {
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
		a.repliesCounted += v.Replies
		a.Entities++
		a.Effects += v.Decided
		a.versions += v.Version
		return nil
	})
}

func (a *auditor) keys() error {
	for _, n := range a.Numbers {
		header, keys, hash := a.Generations[n], uint64(0), a.hashes[codec.IdemBucket]
		if err := a.every(codec.IdemBucket, string(codec.AppendNumber(nil, n)), func(string, []byte) error {
			keys++
			return nil
		}); err != nil {
			return err
		}
		if stored := a.File().Keys().Index(n); stored != nil {
			keys += stored.Keys
			a.hashes[codec.IdemBucket] += stored.Hash
		}
		hash = a.hashes[codec.IdemBucket] - hash
		if keys != header.Keys || hash != header.Hash {
			a.find("generation %d holds %d keys with hash %016x, its head says %d, %016x", n, keys, hash, header.Keys, header.Hash)
		}
		a.KeysLive += keys
	}
	return nil
}

// lanes walks the lanes and, beside them, the outbox: both are in the order of
// the lanes' keys.
func (a *auditor) lanes() error {
	events := a.Cursor(codec.OutboxBucket, "")
	more := events.First()
	err := a.every(codec.LanesBucket, "", func(key string, value []byte) error {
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
				a.find("lane %q: found row %d where row %d should be", key, got, next)
			}
			next++
		}
		if next != lane.Numbered+1 {
			a.find("lane %q: %d rows are in the outbox, should be %d", key, next-lane.Acked-1, lane.Pending())
		}
		a.Numbered += lane.Numbered
		a.Confirmed += lane.Acked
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
		a.addSource(source, lane.Numbered)
		return nil
	})
	if err != nil {
		return err
	}
	for ; more; more = events.Next() {
		a.strayEvent(events)
	}
	a.addSource(entity.Ref{}, 0)
	return nil
}

func (a *auditor) event(c *shardfile.Cursor) {
	a.Pending++
	a.hashes[codec.OutboxBucket] += codec.PairHash(a.digest, codec.OutboxBucket, c.Key(), c.Value())
}

func (a *auditor) strayEvent(c *shardfile.Cursor) {
	a.event(c)
	a.find("row %q is in no lane", c.Key())
}

// addSource adds up the lanes of one source, which stand together, and compares
// the sum with the source's own counter.
func (a *auditor) addSource(source entity.Ref, numbered uint64) {
	if source != a.source {
		if a.source != (entity.Ref{}) {
			v := codec.Entity{}
			if f := a.Get(codec.StateBucket, codec.StateKey(a.source)); f.Exists() {
				v, _ = codec.ParseEntity(f.Value) // entities has found it
			}
			if v.Sequence-v.Retired != a.sourceN {
				a.find("entity %v has emitted %d events, its lanes have numbered %d", a.source, v.Sequence-v.Retired, a.sourceN)
			}
		}
		a.source, a.sourceN = source, 0
	}
	a.sourceN += numbered
}

func (a *auditor) marks() error {
	return a.every(codec.AppliedBucket, "", func(key string, value []byte) error {
		v, err := codec.ParseMark(value)
		if _, _, rest, e := codec.CutLane(key); err != nil || e != nil || rest != "" {
			a.find("applied mark %q cannot be read", key)
			return nil
		}
		a.Applied += v.Sequence
		a.epochs = max(a.epochs, v.Epoch)
		return nil
	})
}

func (a *auditor) parked() error {
	return a.every(codec.ParkedBucket, "", func(key string, _ []byte) error {
		if !a.Get(codec.LanesBucket, key).Exists() {
			a.find("lane %q is listed as stopped, but does not exist", key)
		}
		return nil
	})
}

func (a *auditor) tables() error {
	return a.every(codec.TablesBucket, "", func(string, []byte) error { return nil })
}

// conclude compares the recount with the head.
func (a *auditor) conclude() {
	n := a.Header.Counters
	for _, c := range []struct {
		what         string
		counted, say uint64
	}{
		{"commands decided", a.Effects, n.Decided},
		{"commits", a.versions, n.Changes},
		{"live keys", a.KeysLive, n.KeysLive},
		{"effects beside keys live and expired", a.Effects, n.KeysLive + n.KeysExpired},
		{"rows numbered", a.Numbered, n.Numbered},
		{"rows confirmed", a.Confirmed, n.Confirmed},
		{"rows skipped", a.Skipped, n.Skipped},
		{"rows in the outbox", a.Pending, n.RowsPending},
		{"lanes parked", a.Parked, n.LanesParked},
	} {
		if c.counted != c.say {
			a.find("%s: counted %d, the counters say %d", c.what, c.counted, c.say)
		}
	}
	// A restored source repeats numbers in a higher epoch: then more events were
	// applied than the last numbers say.
	if a.Applied > n.Applied || (a.epochs <= 1 && a.Applied != n.Applied) {
		a.find("events applied: counted %d, the counters say %d", a.Applied, n.Applied)
	}
	for _, b := range codec.Buckets {
		if a.hashes[b] != codec.HashOf(a.Header, b) {
			a.find("bucket %s: the hash of its content is %016x, the head says %016x", codec.BucketNames[b], a.hashes[b], codec.HashOf(a.Header, b))
		}
	}
	if a.omitted > 0 {
		a.Findings = append(a.Findings, fmt.Sprintf("and %d more", a.omitted))
	}
}

// expectIndexed notes the pairs that an entity should have. Hashes add up, so the recount
// compares all of them without a lookup.
func (a *auditor) expectIndexed(key string, indexed []byte) {
	for _, key := range codec.IndexKeys(key, indexed) {
		a.indexed += codec.PairHash(a.digest, codec.IndexesBucket, key, []byte(codec.Present))
	}
}

func (a *auditor) indexes() error {
	err := a.every(codec.IndexesBucket, "", func(string, []byte) error { return nil })
	if err == nil && a.hashes[codec.IndexesBucket] != a.indexed {
		a.find("the indexes do not hold the values that the entities name")
	}
	return err
}

// purges adds what was removed to the recount, and compares the queue with the entities.
func (a *auditor) purges() error {
	due := uint64(0)
	err := a.every(codec.PurgeBucket, "", func(key string, value []byte) error {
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
		a.epochs = max(a.epochs, a.Header.Epoch) // that of a removed mark is not known
	}
	return err
}

// replies compares the entities' counts with the timers.
func (a *auditor) replies() error {
	if a.repliesCounted != a.replyTimers {
		a.find("pending replies: %d timers hold one, the entities count %d", a.replyTimers, a.repliesCounted)
	}
	return nil
}

// timers compares each timer with the index, and the index with the timers.
func (a *auditor) timers() error {
	return a.every(codec.TimersBucket, "", func(key string, value []byte) error {
		if !codec.IsTimerDue(key, value) {
			if codec.IsReplyKey(key) {
				a.replyTimers++
			}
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
	})
}
