package remote

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/workerproto"
)

const (
	// maxKills is the number of workers that may die while running one message. After that many, the node
	// refuses the message.
	maxKills = 3
	// hangTime is how long a suspect must have run, when its worker is lost, to be refused at once. A worker can
	// die for many reasons, but it hardly hangs twice on the same message by chance.
	hangTime = workerproto.AnswerTimeout - time.Second
	// suspectTime is how long a message stays suspected of killing workers. A deploy clears the suspicion
	// only if it changes the hash of the app's manifest. A fix to the worker's code alone does not change
	// that hash, so the suspicion must also expire.
	suspectTime = 10 * time.Minute
	maxSuspects = 16_384
	// replacementTime is how long a message that has killed a worker waits for that worker's replacement,
	// before it is given to one of the others.
	replacementTime = 10 * time.Second
)

// suspects remembers the messages that a worker had not answered when its connection was lost. Each such
// suspect is then sent in a frame of its own, which reveals whether it is the message that kills workers.
type suspects struct {
	// until is when the last suspect expires, in Unix nanoseconds. It is 0 if there are no suspects, which lets
	// a lookup return without hashing the message.
	until atomic.Int64

	mu    sync.Mutex
	known map[suspectID]suspect
}

type suspectID [sha256.Size]byte

type suspect struct {
	kills             int
	killedAt, expires time.Time
}

func idOf(t *task, s *step) suspectID {
	return sha256.Sum256(append(fmt.Appendf(nil, "%q %q %q ", t.kind.Manifest, t.ref, s.name), s.data...))
}

// familyOf identifies all messages of one type for one entity, which often fail for the same reason.
func familyOf(t *task, s *step) suspectID {
	return sha256.Sum256(fmt.Appendf(nil, "family %q %q %q", t.kind.Manifest, t.ref, s.name))
}

// find returns the record of the given message of a task, and whether that message is currently suspected of
// killing workers. Once its family has killed maxKills workers in a row, the message gets only one attempt, and
// after twice as many it gets none.
func (all *suspects) find(t *task, s *step) (record suspect, found bool) {
	if all.until.Load() == 0 {
		return record, false
	}
	id, familyID, now := idOf(t, s), familyOf(t, s), time.Now()
	all.mu.Lock()
	defer all.mu.Unlock()
	if now.UnixNano() > all.until.Load() {
		all.known = nil
		all.until.Store(0)
	}
	if one, ok := all.known[id]; ok && now.Before(one.expires) {
		record, found = one, true
	}
	if family := all.known[familyID]; now.Before(family.expires) && family.kills >= maxKills {
		if record.kills > 0 || family.kills >= 2*maxKills {
			record.kills = family.kills
		}
		record.killedAt, found = family.killedAt, true
	}
	return record, found
}

// add marks the steps of a lost task.
func (all *suspects) add(t *task) {
	now := time.Now()
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.known) >= maxSuspects {
		maps.DeleteFunc(all.known, func(_ suspectID, s suspect) bool { return s.kills == 0 || now.After(s.expires) })
	}
	if all.known == nil || len(all.known) >= maxSuspects {
		all.known = map[suspectID]suspect{}
	}
	announced := !t.started.IsZero()
	killed, hung := t.suspect && (announced || t.function), announced && now.Sub(t.started) >= hangTime
	mark := func(id suspectID) {
		one := all.known[id]
		if now.After(one.expires) {
			one = suspect{}
		}
		if killed {
			one.kills, one.killedAt = one.kills+1, now
			if hung {
				one.kills = max(one.kills, maxKills)
			}
		}
		one.expires = now.Add(suspectTime)
		all.known[id] = one
	}
	for i := range t.offered {
		mark(idOf(t, &t.steps[i]))
	}
	if killed {
		mark(familyOf(t, &t.steps[0]))
	}
	all.until.Store(now.Add(suspectTime).UnixNano())
}

// clear removes a task's first message from the messages that are suspected of killing workers. Call it when
// a worker has answered the task.
func (all *suspects) clear(t *task) {
	id, family := idOf(t, &t.steps[0]), familyOf(t, &t.steps[0])
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.known, id)
	delete(all.known, family)
	if len(all.known) == 0 {
		all.until.Store(0)
	}
}
