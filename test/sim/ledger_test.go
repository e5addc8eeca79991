package sim_test

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/model"
	"writ/persistence"
	"writ/persistence/consensus"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// ledger is what a shard's replicas have applied, index by index, and what must
// hold of it: all apply the same entries with the same results to the same content;
// log time never falls; a key takes effect once, and is not forgotten within its
// window; an entity's versions, and the numbers of lanes and marks, are dense, also
// behind its deletion; a timer fires once and not before its time, and dies with its
// entity; a row is the same whenever it is sent. Only the removal of a lane lets its
// positions jump. All of that holds across splits, and nothing follows a seal.
type ledger struct {
	mu       sync.Mutex
	facts    map[position]fact
	keys     map[string]usedKey
	versions map[string]uint64
	counts   map[string]int64  // by guest, what has taken effect since its deletion
	timers   map[string]alarm  // by entity and name
	rows     map[string]uint64 // by lane, the last number
	marks    map[string]uint64
	sent     map[string]uint64 // by lane and number, the sum of a row
	// idle holds the lanes that may have been removed.
	idle   map[string]bool
	sealed [allShards]bool
}

// usedKey is a key that has taken effect.
type usedKey struct {
	ref         entity.Ref
	commandType string
	key         []byte
	acceptedAt  int64
	forgotten   bool
}

// alarm is a timer that waits.
type alarm struct {
	set uint64
	due int64
}

// position is an index of a shard's log.
type position struct {
	shard uint32
	index uint64
}

// fact is one index.
type fact struct {
	entry, results uint64 // sums
	hash           string
}

func newLedger() *ledger {
	return &ledger{
		facts: map[position]fact{}, keys: map[string]usedKey{}, versions: map[string]uint64{}, counts: map[string]int64{},
		timers: map[string]alarm{}, rows: map[string]uint64{}, marks: map[string]uint64{}, sent: map[string]uint64{},
		idle: map[string]bool{},
	}
}

func (l *ledger) applied(p *peer, e consensus.Entry, results []error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.look(p, e, results)
	known, ok := l.facts[position{p.shard, e.Index}]
	if ok {
		if known != now {
			p.fail("at index %d replicas differ: term and bytes equal %v, results equal %v, content equal %v", e.Index,
				known.entry == now.entry, known.results == now.results, known.hash == now.hash)
		}
		return
	}
	l.facts[position{p.shard, e.Index}] = now
	p.world.note("shard %d applies %d of term %d: %016x", p.shard, e.Index, e.Term, now.entry)
	content := &recordv1.Entry{}
	if err := proto.Unmarshal(e.Data, content); err != nil {
		p.fail("entry %d: %v", e.Index, err)
		return
	}
	for i, r := range content.GetRecords() {
		if results[i] != nil {
			p.world.count("records refused: " + persistence.Refused(results[i]))
			continue
		}
		if l.sealed[p.shard] {
			p.fail("a record takes effect after the seal, at index %d", e.Index)
		}
		if r.GetTermStart() == nil && r.GetTerm() != e.Term {
			p.fail("a record from a leader of term %d takes effect in term %d, at index %d", r.GetTerm(), e.Term, e.Index)
		}
		l.sealed[p.shard] = r.GetSeal() != nil
		l.commit(p, e.Index, r.GetCommit())
		if r.GetExpire() != nil {
			l.expired(p)
		}
		l.purge(p, r.GetPurge())
	}
}

// purge notes the lanes that a step may remove.
func (l *ledger) purge(p *peer, step *recordv1.Purge) {
	if step.GetStep() != recordv1.Purge_REMOVE_IDLE_LANES {
		return
	}
	for _, lane := range step.GetLanes() {
		l.idle[nameOf(lane.GetSource())+" to "+nameOf(lane.GetDestination())] = true
		p.world.count("idle lanes removed")
	}
}

// expired: what a replica has forgotten just now was accepted at least a window ago.
func (l *ledger) expired(p *peer) {
	for name, s := range l.keys {
		if s.forgotten || s.ref.Kind != guestKind || !p.store.Range().Contains(sharding.Hash(s.ref)) || p.store.Seal() != nil {
			continue
		}
		known, err := p.store.Key(s.ref, s.commandType, s.key)
		if err != nil {
			p.fail("key %s: %v", name, err)
		}
		if known != nil {
			continue
		}
		if age := time.Duration(time.Now().UnixNano() - s.acceptedAt); age < guestWindow {
			p.fail("key %s is forgotten %v after it was accepted", name, age)
		}
		s.forgotten = true
		l.keys[name] = s
	}
}

func (l *ledger) look(p *peer, e consensus.Entry, results []error) fact {
	meta := p.store.Meta()
	if meta.GetLogTime() < p.node.logTime[p.shard] {
		p.fail("log time falls from %d to %d at index %d", p.node.logTime[p.shard], meta.GetLogTime(), e.Index)
	}
	p.node.logTime[p.shard] = meta.GetLogTime()
	var named []byte
	for _, r := range results {
		named = append(named, persistence.Refused(r)+";"...)
	}
	_, hash := p.store.StateHash()
	return fact{entry: sum(fmt.Append(nil, e.Term), e.Data), results: sum(named), hash: string(hash)}
}

// restored: a file that was swapped in holds what was applied up to its index.
func (l *ledger) restored(p *peer, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.node.logTime[p.shard] = p.store.Meta().GetLogTime()
	at, hash := p.store.StateHash()
	if known := l.facts[position{p.shard, index}]; at != index || known.hash != string(hash) {
		p.fail("the file received for index %d stands at %d, its content equal: %v", index, at, known.hash == string(hash))
	}
}

// born: a child starts with the same content and head on every node, whenever its half was made.
func (l *ledger) born(p *peer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	head := p.store.Meta()
	_, hash := p.store.StateHash()
	counters, _ := proto.MarshalOptions{Deterministic: true}.Marshal(head.GetCounters()) // numbers always encode
	at := position{p.shard, head.GetIndex()}
	now := fact{hash: string(hash), entry: sum(counters, fmt.Append(nil, head.GetTerm(), head.GetLogTime(), head.GetExpiredThrough(), p.store.ChangeNumber()))}
	if known, ok := l.facts[at]; ok && known != now {
		p.fail("replicas start differently: head equal %v, content equal %v", known.entry == now.entry, known.hash == now.hash)
	}
	l.facts[at] = now
}

func (l *ledger) commit(p *peer, index uint64, c *recordv1.Commit) {
	if c == nil {
		return
	}
	entityName := nameOf(c.GetEntity())
	if c.GetBaseVersion() != l.versions[entityName] {
		p.fail("%s: version %d follows %d at index %d", entityName, c.GetBaseVersion()+1, l.versions[entityName], index)
	}
	l.versions[entityName] = c.GetBaseVersion() + 1 + c.GetFurtherVersions()
	if k := c.GetKey(); k != nil {
		key := entityName + " " + k.GetCommandType() + " " + string(k.GetKey())
		if _, again := l.keys[key]; again {
			p.fail("key %s takes effect again at index %d", key, index)
		}
		l.keys[key] = usedKey{
			ref:         entity.Ref{Tenant: c.GetEntity().GetTenant(), Kind: c.GetEntity().GetKind(), ID: c.GetEntity().GetId()},
			commandType: k.GetCommandType(), key: k.GetKey(), acceptedAt: k.GetAcceptedAt(),
		}
		if strings.HasPrefix(k.GetCommandType(), "timer ") {
			l.fires(p, entityName, string(k.GetKey()))
		}
	}
	l.completes(p, index, c)
	for _, m := range c.GetMutations() {
		l.timer(p, entityName, m)
	}
	l.counts[entityName] += 1 + int64(c.GetFurtherVersions())
	if c.GetFurtherVersions() > 0 {
		p.world.count("records shared by events")
	}
	if c.GetTombstone() {
		l.counts[entityName] = 0
		p.world.count("entities deleted")
		for of := range l.timers {
			if name, own := strings.CutPrefix(of, entityName+" "); own && model.IsReplyTimer(name) {
				p.fail("the pending reply %s outlives its entity", of)
			} else if own {
				delete(l.timers, of) // it must not fire
			}
		}
	}
	for _, r := range c.GetRows() {
		lane := laneOf(r)
		// The first position of a lane, also of one that was removed, may be up to its event's number.
		if n := r.GetLaneSequence(); (l.idle[lane] || l.rows[lane] == 0) && n > l.rows[lane] && n <= r.GetSequence() {
			l.rows[lane] = n - 1
		}
		delete(l.idle, lane)
		l.rows[lane]++
		if r.GetLaneSequence() != l.rows[lane] {
			p.fail("lane %s: row %d follows %d", lane, r.GetLaneSequence(), l.rows[lane]-1)
		}
	}
	for _, m := range c.GetApplied() {
		lane := nameOf(m.GetSource()) + " to " + entityName
		if m.GetOpens() && m.GetLaneSequence() > l.marks[lane] {
			l.marks[lane] = m.GetLaneSequence() - 1
			p.world.count("lanes opened again")
		}
		l.marks[lane]++
		if m.GetLaneSequence() != l.marks[lane] {
			p.fail("lane %s: %d is applied behind %d", lane, m.GetLaneSequence(), l.marks[lane]-1)
		}
	}
}

func nameOf(r *recordv1.Ref) string { return r.GetKind() + "/" + r.GetId() }

func laneOf(r *recordv1.Row) string {
	return nameOf(r.GetSource()) + " to " + nameOf(r.GetDestination())
}

// fires: the key of a timer's command says which setting of which timer it is.
func (l *ledger) fires(p *peer, of, key string) {
	var set uint64
	number, name, _ := strings.Cut(key, "/")
	_, _ = fmt.Sscan(number, &set) // 0 is the set of none
	waiting, ok := l.timers[of+" "+name]
	if !ok || waiting.set != set {
		p.fail("%s: timer %s fires, set by version %d; there is %+v", of, name, set, waiting)
	}
	if early := waiting.due - time.Now().UnixNano(); early > 0 {
		p.fail("%s: timer %s fires %v early", of, name, time.Duration(early))
	}
	p.world.count("timers fired")
}

// timer keeps what a commit does to a timer.
func (l *ledger) timer(p *peer, of string, m *recordv1.Mutation) {
	if m.GetBucket() != recordv1.Bucket_TIMERS {
		return
	}
	name := of + " " + string(m.GetSubkey())
	if m.GetDelete() {
		delete(l.timers, name)
		return
	}
	t := &recordv1.Timer{}
	if err := proto.Unmarshal(m.GetValue().GetData(), t); err != nil {
		p.fail("timer %s: %v", name, err)
	}
	l.timers[name] = alarm{t.GetSet(), t.GetDue()}
	p.world.count("timers set or moved")
}

// send takes notice of rows on their way. Whatever node sends a row and however often,
// it is the one that its source has emitted: the same number and event id, and the same
// bytes. So an event that its consumer makes of it is the same too (in these
// worlds leaders die at every step of a chain, payer to receiver to payer and to the
// statement).
func (l *ledger) send(w *world, rows []*recordv1.Row) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range rows {
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
		if err != nil {
			w.fail("%v", err)
		}
		names := []string{fmt.Sprint(laneOf(r), ", event ", r.GetSequence()), fmt.Sprint(laneOf(r), " ", r.GetLaneSequence())}
		if _, again := l.sent[names[0]]; again {
			w.count("rows sent again")
		}
		now := sum(data)
		for _, at := range names {
			if before, again := l.sent[at]; again && before != now {
				w.fail("row %s is sent again as another one: event %d of epoch %d", at, r.GetSequence(), r.GetEpoch())
			}
			l.sent[at] = now
		}
	}
}
