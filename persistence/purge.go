package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"

	"writ/actors/entity"
	"writ/internal/format"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// The bucket purge holds the work that is left to remove deleted entities, and the little that
// must outlive them. Package actors drives that work (actors/purge.go). A key begins with a tag.
const (
	// purgeDue, a log time and an entity's name: the leader looks at the entity at that time.
	purgeDue = "d"
	// purgeLane and a lane's key: the lane is closing, or its destination has asked for that.
	purgeLane = "l"
	// purgeFence and a hash: the stamp below which a delivery may be a late copy for a mark that
	// was removed. See fences.go.
	purgeFence = "f"
	// purgeFloor, a tenant and a kind: the highest event sequence of a removed entity. New
	// entities continue from there, so that an id that is used again does not repeat event ids.
	purgeFloor = "s"
	// purgeTotals: what removed records had counted, which the audit adds to its recount.
	purgeTotals = "t"
)

// isLedger reports whether this is a sink's entity.
func (v entityValue) isLedger() bool { return string(bytesField(v.state, 1)) == "writ.sink.v1.Ledger" }

// purge is a Purge.
type purge struct {
	step          recordv1.Purge_Step
	entity, other name
	number        uint64
	due           int64
	fence         []byte
	sources       sharding.Range
}

func (p *purge) decode(b []byte) (err error) {
	s := scanner{rest: b}
	for s.next() && err == nil {
		switch s.number {
		case 1:
			p.step = recordv1.Purge_Step(s.uint())
		case 2:
			p.entity, err = decodeName(s.bytes())
		case 3:
			p.other, err = decodeName(s.bytes())
		case 4:
			p.number = s.uint()
		case 5:
			p.due = int64(s.uint())
		case 6:
			p.fence = s.bytes()
		case 50:
			p.sources.First = s.uint()
		case 51:
			p.sources.Last = s.uint()
		default:
			s.unknown()
		}
	}
	return errors.Join(err, s.err)
}

// purged are the totals of what was removed.
type purged struct{ Entities, Versions, Decided, Numbered, Skipped, Applied uint64 }

func (v *view) purged() (totals purged) {
	if stored := v.get(purgeBucket, purgeTotals).value; stored != nil {
		_, err := binary.Decode(stored, binary.BigEndian, &totals)
		must(err)
	}
	return totals
}

func (s *Store) countPurged(add func(*purged)) {
	totals := s.apply.view.purged()
	add(&totals)
	s.setPurge(purgeTotals, totals.encode())
}

func (p purged) encode() []byte {
	value, _ := binary.Append(nil, binary.BigEndian, p) // its size is fixed
	return value
}

// setPurge writes a pair of the bucket purge; nil deletes it.
func (s *Store) setPurge(key string, value []byte) {
	if old := s.apply.view.get(purgeBucket, key); value == nil {
		s.delete(purgeBucket, key, old)
	} else {
		s.put(purgeBucket, key, value, old)
	}
}

func purgeDueKey(due int64, stateKey string) string {
	return string(appendNumber([]byte(purgeDue), uint64(due))) + stateKey
}

func (v *view) sequenceFloor(stateKey string) uint64 {
	kind, _ := cutKind(stateKey)
	return number(string(v.get(purgeBucket, purgeFloor+kind).value))
}

// moveDue keeps the queue in step with the record of the entity in the plan.
func (s *Store) moveDue(due int64) {
	p := &s.apply.plan
	if due == p.value.due {
		return
	}
	if p.value.due != 0 {
		s.setPurge(purgeDueKey(p.value.due, p.key), nil)
	}
	if due != 0 {
		s.setPurge(purgeDueKey(due, p.key), []byte(inIndex))
	}
}

// dueAfter is when the leader looks at an entity after a commit. One without a state is due when
// the keys of that commit's time are forgotten.
func (s *Store) dueAfter(c *commit, v entityValue) int64 {
	if v.state != nil {
		return max(0, c.expireAt)
	}
	return generationEnd(generationOf(c.purgeAt, s.meta.GenerationWidth), s.meta.GenerationWidth)
}

func (s *Store) purge(r *purge) error {
	if s.meta.Format < format.Purge {
		return refuse("record", "format %d has no purges", s.meta.Format)
	}
	if err := s.planEntity(r.entity); err != nil {
		return err
	}
	p := &s.apply.plan
	lane := string(appendName(bytes.Clone(p.name), r.other)) // or a mark: both begin with the own entity
	if len(lane)+2*numberSize > maxKeySize || r.due < 0 {
		return refuse("size", "the names are too long, or the time is negative")
	}
	switch r.step {
	case recordv1.Purge_QUEUE_LANE:
		if s.apply.view.get(lanesBucket, lane).exists() {
			s.setPurge(purgeLane+lane, []byte(inIndex))
		}
		return nil
	case recordv1.Purge_CLOSE_LANE:
		s.closeLane(lane, r.number)
		return nil
	case recordv1.Purge_REMOVE_MARK:
		return s.removeMark(lane, r)
	case recordv1.Purge_REMOVE_LANE:
		return s.removeLane(lane)
	case recordv1.Purge_REMOVE_ENTITY, recordv1.Purge_RESCHEDULE:
		if !p.old.exists() || p.value.version != r.number {
			return refuse("version", "entity is at version %d, the record is based on %d", p.value.version, r.number)
		}
		if r.step == recordv1.Purge_REMOVE_ENTITY && !s.ownsMore() {
			s.removeEntity()
			return nil
		}
		v := p.value
		if r.due == 0 && v.isLedger() && !s.apply.view.cursor(appliedBucket, string(p.name)).first() {
			return nil // its last mark has gone since the leader looked, so nothing would queue it again
		}
		v.due = r.due
		s.putEntity(v)
		return nil
	case recordv1.Purge_STEP_UNSPECIFIED:
	}
	return refuse("record", "the record does not say what to do")
}

// closeLane stops a lane from taking rows, if it has delivered exactly so many and holds none.
// Any other lane leaves the queue: its destination will ask again.
func (s *Store) closeLane(key string, confirmed uint64) {
	old, lane := s.lane(key)
	switch {
	case lane.closing:
	case old.exists() && lane.status == recordv1.Lane_ACTIVE && lane.confirmed == confirmed && lane.pending() == 0:
		lane.closing = true
		s.put(lanesBucket, key, lane.encode(), old)
		s.setPurge(purgeLane+key, []byte(inIndex))
	default:
		s.setPurge(purgeLane+key, nil)
	}
}

// removeMark forgets how far a closing lane was applied. The fence takes its place.
func (s *Store) removeMark(key string, r *purge) error {
	old := s.apply.view.get(appliedBucket, key)
	mark, err := parseApplied(old.value)
	must(err)
	switch {
	case !old.exists():
		return nil
	case bytes.Compare(mark.opened, r.fence) >= 0:
		return nil // a late copy of this request: the mark is that of a newer lane
	case mark.sequence != r.number:
		return refuse("applied", "the lane has confirmed %d events, applied are %d", r.number, mark.sequence)
	case !r.sources.Contains(sharding.Hash(r.other.ref())):
		return refuse("record", "the fence for %v does not cover %v", r.sources, r.other.ref())
	}
	s.delete(appliedBucket, key, old)
	s.raiseFence(r.sources, r.fence)
	s.countPurged(func(t *purged) { t.Applied += mark.sequence })
	if v := s.apply.plan.value; v.isLedger() { // a sink's entity goes after its last mark
		v.closed, v.due = v.closed+mark.sequence, r.due
		s.putEntity(v)
	}
	return nil
}

func (s *Store) removeLane(key string) error {
	old, lane := s.lane(key)
	if !lane.closing {
		return refuse("lane", "the lane is not closing")
	}
	s.delete(lanesBucket, key, old)
	s.setPurge(purgeLane+key, nil)
	s.countPurged(func(t *purged) { t.Numbered, t.Skipped = t.Numbered+lane.numbered, t.Skipped+lane.skipped })
	v := s.apply.plan.value
	v.retired += lane.numbered
	s.putEntity(v)
	return nil
}

// ownsMore reports whether the entity in the plan has anything stored beside its record and its keys.
func (s *Store) ownsMore() bool {
	for _, b := range [...]bucket{lanesBucket, appliedBucket, timersBucket, tablesBucket} {
		if s.apply.view.cursor(b, string(s.apply.plan.name)).first() {
			return true
		}
	}
	return false
}

func (s *Store) removeEntity() {
	p := &s.apply.plan
	v := p.value
	s.moveDue(0)
	s.moveInIndexes(indexKeys(p.key, v.indexed), nil)
	s.indexStats.change(p.key, v, entityValue{})
	s.delete(stateBucket, p.key, p.old)
	if kind, _ := cutKind(p.key); v.sequence > s.apply.view.sequenceFloor(p.key) {
		s.setPurge(purgeFloor+kind, appendNumber(nil, v.sequence))
	}
	s.countPurged(func(t *purged) {
		t.Entities, t.Versions, t.Decided = t.Entities+1, t.Versions+v.version, t.Decided+v.decided
	})
}

// readPurge is a short read of the bucket purge. It costs nothing in a shard that has none.
func (s *Store) readPurge(access func(*view) error) error {
	if !s.UsesPurge() {
		return nil
	}
	return s.read(access)
}

// UsesPurge reports whether the shard has purged anything, or has anything queued.
func (s *Store) UsesPurge() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return hashOf(s.meta, purgeBucket) != 0
}

// SequenceFloor is the event sequence from which an entity without a record continues.
func (s *Store) SequenceFloor(ref entity.Ref) (floor uint64, err error) {
	err = s.readPurge(func(v *view) error {
		floor = v.sequenceFloor(stateKey(ref))
		return nil
	})
	return floor, err
}

// PurgedEvents is the number of events whose applied marks were removed.
func (s *Store) PurgedEvents() (n uint64, err error) {
	err = s.readPurge(func(v *view) error {
		n = v.purged().Applied
		return nil
	})
	return n, err
}

// DueEntities are the first entities that are due for expiry or removal at a log time.
func (s *Store) DueEntities(logTime int64, limit int) (refs []entity.Ref, err error) {
	err = s.inSteps(purgeBucket, purgeDue, "", func(_ *view, c *cursor) (string, error) {
		if key := c.key[len(purgeDue):]; len(refs) < limit && int64(number(key)) <= logTime {
			ref, _, err := cutRef(key[numberSize:])
			refs = append(refs, ref)
			return c.key + "\x00", err
		}
		return "", nil
	})
	return refs, err
}

// QueuedLanes yields lanes that are closing or should be closed, after a position.
func (s *Store) QueuedLanes(source, destination entity.Ref, limit int, yield func(source, destination entity.Ref)) error {
	return s.inSteps(purgeBucket, purgeLane, purgeLane+laneKey(source, destination)+"\x00", func(_ *view, c *cursor) (string, error) {
		limit--
		if limit < 0 {
			return "", nil
		}
		source, destination, _, err := cutLane(c.key[len(purgeLane):])
		yield(source, destination)
		return c.key + "\x00", err
	})
}

// Peers are the first entities to which an entity has lanes, and from which it has marks.
func (s *Store) Peers(ref entity.Ref, limit int) (destinations, sources []entity.Ref, err error) {
	peers := func(b bucket) (list []entity.Ref) {
		err = errors.Join(err, s.walk(b, string(appendRef(nil, ref)), ref, entity.Ref{}, limit, func(_ *view, _, peer entity.Ref, _ []byte) error {
			list = append(list, peer)
			return nil
		}))
		return list
	}
	destinations, sources = peers(lanesBucket), peers(appliedBucket)
	return destinations, sources, err
}

// purges adds what was removed to the recount, and compares the queue with the entities.
func (a *auditor) purges() error {
	due := uint64(0)
	err := a.every(purgeBucket, "", func(key string, value []byte) error {
		if key[:1] == purgeDue {
			due += pairHash(a.digest, purgeBucket, key, value)
		}
		return nil
	})
	if due != a.due {
		a.find("the purge queue does not hold the times that the entities name")
	}
	t := a.purged()
	a.Purged, a.Effects, a.versions = t.Entities, a.Effects+t.Decided, a.versions+t.Versions
	a.Numbered, a.Confirmed, a.Skipped = a.Numbered+t.Numbered, a.Confirmed+t.Numbered, a.Skipped+t.Skipped
	a.Applied += t.Applied
	if t.Applied > 0 {
		a.epochs = max(a.epochs, a.meta.Epoch) // that of a removed mark is not known
	}
	return err
}
