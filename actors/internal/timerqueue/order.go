package timerqueue

import (
	"hash/maphash"

	"writ/base/model"
	"writ/base/record"
)

// An entity's timers keep their order by one rule: once a pass has left one of them behind, it holds the entity, and
// leaves the later ones too. Those that are already on their way learn of it from [Firing.MustWait].

// WaitsForEarlier is the reason that such a later timer shows.
const WaitsForEarlier = "an earlier timer of the entity has not fired yet"

// heldWords limits a set of held entities to about 600 KiB.
const heldWords = 1 << 14

// held is a set of entities, as a sparse blocked Bloom filter. With 50,000 members, it wrongly holds about 0.3 % of the
// other entities. They wait only for the next pass, whose set has another seed. The zero value is empty.
type held struct {
	seed  maphash.Seed
	words map[uint16]uint64
}

func (h *held) add(ref model.Ref) {
	if h.words == nil {
		*h = held{maphash.MakeSeed(), map[uint16]uint64{}}
	}
	word, bits := h.locate(ref)
	h.words[word] |= bits
}

func (h *held) has(ref model.Ref) bool {
	if h.words == nil {
		return false
	}
	word, bits := h.locate(ref)
	return h.words[word]&bits == bits
}

func (h *held) locate(ref model.Ref) (word uint16, bits uint64) {
	hash := maphash.Comparable(h.seed, ref)
	for range 4 {
		bits |= 1 << (hash % 64)
		hash /= 64
	}
	return uint16(hash % heldWords), bits
}

// waitsInLine reports whether a timer waits for earlier ones that were left behind. A deadline must not.
func (id timerID) waitsInLine() bool {
	role := record.RoleOf(id.name, nil)
	return role.HoldsWork() && !role.Urgent()
}

// leave notes that a pass has left one of an entity's timers behind.
func (t *Queue) leave(p *pass, ref model.Ref) {
	if p.running {
		p.held.add(ref)
		t.leftBehind = true
	}
}
