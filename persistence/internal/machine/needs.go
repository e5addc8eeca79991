package machine

import (
	"bytes"
	"slices"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	"writ/persistence/internal/shardfile"
)

// This file predicts the lookups of Apply, so that the store can make them beforehand. A wrong prediction only costs
// time: Apply reads whatever it needs.

// Need is one lookup that applying a record will make, with those that depend on its result.
type Need struct {
	kind   needKind
	bucket codec.Bucket
	key    string
	// value is the new value of a timer, or the new index values of an entity.
	value []byte
	// number is the last event that an acknowledgement deletes, or the time at which an entity becomes due.
	number uint64
	// reindexes is set if the record replaces an entity's index values.
	reindexes bool
}

type needKind uint8

const (
	needPair         needKind = iota // the key exists or not
	needValue                        // its whole value
	needPrefix                       // the first keys with a prefix
	needKey                          // an idempotency key
	needEntity                       // an entity, with its keys in the indexes and in the purge queue
	needTimer                        // a timer, with its keys in the index of due times
	needTimers                       // the timers that a deletion cancels
	needAcknowledged                 // a lane, with its acknowledged events
)

// Needs collects the needs of log entries. The entries' bytes must not change until it is reset.
type Needs struct {
	list []Need
	keys []byte
	key  []byte // the key that is being built
}

// All returns the needs, which are valid until Reset.
func (n *Needs) All() []Need { return n.list }

// Reset forgets all needs.
func (n *Needs) Reset() {
	clear(n.list)
	n.list = n.list[:0]
	n.keys = n.keys[:0]
}

// add adds a need for a key, which it copies.
func (n *Needs) add(need Need, key []byte) {
	n.key = key
	n.keys = append(n.keys, key...)
	need.key = codec.Borrow(n.keys[len(n.keys)-len(key):])
	n.list = append(n.list, need)
}

// name begins a key with a tag, which may be empty, and an entity's name.
func (n *Needs) name(tag string, name codec.Name) []byte {
	return codec.AppendName(append(n.key[:0], tag...), name)
}

func (n *Needs) lane(first, second codec.Name) []byte {
	return codec.AppendName(n.name("", first), second)
}

func (n *Needs) entity(name codec.Name, need Need) {
	need.kind = needEntity
	n.add(need, codec.AppendPart(n.name("", name), ""))
}

func (n *Needs) purgePair(key []byte) { n.add(Need{bucket: codec.PurgeBucket}, key) }

// Add adds the needs of an entry.
func (n *Needs) Add(entry *logentry.Entry) {
	for i := range entry.Records {
		switch r := &entry.Records[i]; r.Body { //nolint:exhaustive // the others read nothing
		case logentry.BodyCommit:
			n.addCommit(&r.Commit)
		case logentry.BodyLane:
			n.addLaneUpdate(&r.Lane)
		case logentry.BodyReindex:
			n.entity(r.Reindex.Entity, Need{value: r.Reindex.Indexed, reindexes: true})
		case logentry.BodyPurge:
			n.addPurge(&r.Purge, entry.Format)
		}
	}
}

func (n *Needs) addCommit(c *logentry.Commit) {
	record := Need{number: uint64(c.ExpireAt), reindexes: c.Tombstone}
	for i := range c.Mutations {
		switch m := &c.Mutations[i]; {
		case m.Bucket == codec.TablesBucket:
			n.add(Need{bucket: m.Bucket}, append(n.name("", c.Entity), m.Subkey...))
			if m.Delete {
				n.add(Need{kind: needPrefix, bucket: m.Bucket, value: m.Subkey, number: 2}, n.name("", c.Entity))
			}
		case m.Bucket == codec.TimersBucket:
			n.add(Need{kind: needTimer, value: m.Value}, codec.AppendPart(n.name("", c.Entity), m.Subkey))
		case len(m.Subkey) == 0:
			record.value = m.Indexed
			record.reindexes = true
		default:
			n.add(Need{bucket: codec.StateBucket}, codec.AppendPart(n.name("", c.Entity), m.Subkey))
		}
	}
	n.entity(c.Entity, record)
	if c.HasKey {
		n.addKey(c.Entity, &c.Key)
	}
	for i := range c.Completed {
		n.addKey(c.Entity, &c.Completed[i].Key)
	}
	for i := range c.Events {
		if c.BaseVersion > 0 && (i == 0 || !c.Events[i].Destination.Equal(c.Events[i-1].Destination)) {
			n.add(Need{bucket: codec.LanesBucket}, n.lane(c.Entity, c.Events[i].Destination))
		}
	}
	for i := range c.Marks {
		if i == 0 || !c.Marks[i].Source.Equal(c.Marks[i-1].Source) {
			n.add(Need{bucket: codec.AppliedBucket}, n.lane(c.Entity, c.Marks[i].Source))
		}
	}
	if r := &c.Direct; r.LaneSequence != 0 {
		n.add(Need{kind: needAcknowledged, number: r.LaneSequence}, n.lane(c.Entity, r.Destination))
		n.addTotals(r.Destination)
	}
	if c.Tombstone {
		n.addDrops(c.Entity)
	} else if setsTimers(c) {
		n.purgePair(n.name(codec.PurgeTimers, c.Entity))
	}
}

func (n *Needs) addKey(entity codec.Name, key *logentry.Key) {
	n.add(Need{kind: needKey}, codec.AppendPart(codec.AppendPart(n.name("", entity), key.CommandType), key.Key))
}

func (n *Needs) addDrops(entity codec.Name) {
	n.purgePair(n.name(codec.PurgeTables, entity))
	n.purgePair(n.name(codec.PurgeTimers, entity))
	n.purgePair(codec.AppendPart(n.name(codec.PurgeIdleSince, entity), ""))
	n.add(Need{kind: needTimers, bucket: codec.TimersBucket}, n.name("", entity))
	n.add(Need{kind: needTimers, bucket: codec.FinishedBucket}, n.name("", entity))
}

// addTotals adds the counters of what has been removed.
func (n *Needs) addTotals(destination codec.Name) {
	n.purgePair(append(append(n.key[:0], codec.PurgeDestination...), destination.Kind...))
	n.purgePair(append(n.key[:0], codec.PurgeTotalsKey...))
	n.purgePair(append(n.key[:0], codec.PurgeIdleAppliedKey...))
}

func (n *Needs) addLaneUpdate(u *logentry.LaneUpdate) {
	lane := n.lane(u.Source, u.Destination)
	if u.Change == logentry.LaneAck {
		n.add(Need{kind: needAcknowledged, number: u.Sequence}, lane)
		return
	}
	n.add(Need{bucket: codec.LanesBucket}, lane)
	n.add(Need{bucket: codec.ParkedBucket}, lane)
	if u.Change == logentry.LaneSkip {
		n.add(Need{kind: needValue, bucket: codec.OutboxBucket}, codec.AppendNumber(lane, u.Sequence))
	}
}

func (n *Needs) addIdleLane(idle logentry.IdleLane, f uint32) {
	n.add(Need{bucket: codec.LanesBucket}, n.lane(idle.Source, idle.Destination))
	n.purgePair(codec.AppendName(n.name(codec.PurgeLane, idle.Source), idle.Destination))
	n.purgePair(codec.AppendPart(n.name(codec.PurgeRetired, idle.Source), ""))
	if !Rules(f).sparesRecords() {
		n.add(Need{bucket: codec.StateBucket}, codec.AppendPart(n.name("", idle.Source), ""))
	}
}

func (n *Needs) addIdleMark(idle logentry.IdleLane) {
	n.add(Need{bucket: codec.AppliedBucket}, n.lane(idle.Destination, idle.Source))
	if !idle.ToEntity {
		n.add(Need{bucket: codec.StateBucket}, codec.AppendPart(n.name("", idle.Destination), ""))
	}
}

func (n *Needs) addPurge(p *logentry.Purge, f uint32) {
	for _, idle := range p.Lanes {
		if len(p.Fence) > 0 { // the record removes marks
			n.addIdleMark(idle)
		} else {
			n.addIdleLane(idle, f)
		}
	}
	for _, timer := range p.Finished {
		n.add(Need{bucket: codec.FinishedBucket}, append(n.key[:0], codec.DueKey(timer.Next, codec.Borrow(timer.Key))...))
		n.purgePair(append(n.key[:0], idleSinceKey(timer)...))
	}
	n.addTotals(p.Entity)
	if len(p.Lanes)+len(p.Finished) > 0 {
		return
	}
	n.entity(p.Entity, Need{number: uint64(p.Due)})
	n.addDrops(p.Entity)
	n.purgePair(codec.AppendPart(n.name(codec.PurgeRetired, p.Entity), ""))
	for _, b := range [...]codec.Bucket{codec.LanesBucket, codec.TablesBucket, codec.AppliedBucket} {
		n.add(Need{kind: needPrefix, bucket: b, number: 1}, n.name("", p.Entity))
	}
}

// Fetch makes the lookups of a need, and changes nothing. Unlike Apply, it may run beside other readers.
func (sm *Machine) Fetch(v *shardfile.View, n *Need) {
	switch n.kind {
	case needPair:
		v.Fetch(n.bucket, n.key)
	case needValue:
		v.Get(n.bucket, n.key)
	case needPrefix:
		c := v.Cursor(n.bucket, n.key)
		for left, ok := n.number, c.Seek(n.key+string(n.value)); ok && left > 1; left-- {
			ok = c.Next()
		}
	case needKey:
		v.PrepareKey(sm.Generations, append(v.KeyBuffer(), n.key...))
	case needEntity:
		fetchEntity(v, n)
	case needTimer:
		fetchTimer(v, codec.TimersBucket, n.key)
		if codec.RoleOf(n.key).Finished() {
			fetchTimer(v, codec.FinishedBucket, n.key)
		} else {
			fetchDueKey(v, codec.TimersBucket, n.key, n.value)
		}
	case needTimers:
		c := v.Cursor(n.bucket, n.key)
		for left, ok := dropStep, c.First(); ok && left > 0; left, ok = left-1, c.Next() {
			fetchTimer(v, n.bucket, c.Key())
		}
	case needAcknowledged:
		fetchAcknowledged(v, n)
	}
}

func fetchEntity(v *shardfile.View, n *Need) {
	old, _ := codec.ParseEntity(v.Load(v.Prepare(codec.StateBucket, n.key)).Value) // Apply reports an error
	if n.reindexes && !bytes.Equal(old.Indexed, n.value) {
		from, to := codec.IndexKeys(n.key, old.Indexed), codec.IndexKeys(n.key, n.value)
		fetchIndexKeys(v, from, to)
		fetchIndexKeys(v, to, from)
	}
	for _, due := range [...]int64{old.Due, int64(n.number)} {
		if due != 0 {
			v.Fetch(codec.PurgeBucket, codec.PurgeDueKey(due, n.key))
		}
	}
}

func fetchIndexKeys(v *shardfile.View, keys, except []string) {
	for _, key := range keys {
		if !slices.Contains(except, key) {
			v.Fetch(codec.IndexesBucket, key)
		}
	}
}

func fetchTimer(v *shardfile.View, b codec.Bucket, key string) {
	fetchDueKey(v, b, key, v.Get(b, key).Value)
}

func fetchDueKey(v *shardfile.View, b codec.Bucket, key string, timer []byte) {
	if due, ok := codec.TimerDueKey(key, timer); ok {
		v.Probe(b, due)
	}
}

func fetchAcknowledged(v *shardfile.View, n *Need) {
	lane, _ := codec.ParseLane(v.Load(v.Prepare(codec.LanesBucket, n.key)).Value) // Apply reports an error
	first := codec.AppendNumber(append(v.KeyBuffer(), n.key...), lane.Acked+1)
	if n.number <= lane.Acked || !v.Get(codec.OutboxBucket, codec.Borrow(first)).InFile() {
		return // later events are in memory too
	}
	c := v.Cursor(codec.OutboxBucket, n.key) // it reads ahead
	for left, ok := n.number-lane.Acked, c.Seek(codec.Borrow(first)); ok && left > 0; left, ok = left-1, c.Next() {
		v.Get(codec.OutboxBucket, c.Key())
	}
}
