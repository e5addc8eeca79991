package fair

import "sync"

// Owner is the entity on whose behalf a pool is used. ID is empty if the pool does not tell entities apart.
type Owner struct{ Tenant, Kind, ID string }

// groups yields the groups that o belongs to, the smallest first, each with the multiple of a pool's free part
// that it may hold. A larger group may hold more, so that one greedy member does not shut out the others.
func (o Owner) groups(yield func(group Owner, multiple int64) bool) {
	_ = (o.ID == "" || yield(o, 2)) &&
		yield(Owner{Tenant: o.Tenant, Kind: o.Kind}, 4) &&
		yield(Owner{Tenant: o.Tenant}, 16) &&
		yield(Owner{Kind: o.Kind}, 16)
}

// Shares applies the rule of [Allows] to entities, kinds and tenants at once. One kind can fill a pool up to its
// limit. A reserve of another quarter then remains for the other kinds and tenants.
//
// The pool counts its total itself, and needs to call Add only while it is [Contended]. What it has not added is
// held against every owner. The zero value is ready, and it is safe for concurrent use.
type Shares struct {
	mu    sync.Mutex
	added int64
	held  map[Owner]int64
}

// Contended reports whether a pool is so full that it matters who uses it.
func Contended(used, limit int64) bool { return used > limit/16 }

// Add changes the amount that an owner holds.
func (s *Shares) Add(o Owner, amount int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held == nil {
		s.held = map[Owner]int64{}
	}
	s.added += amount
	for group := range o.groups {
		if sum := s.held[group] + amount; sum != 0 {
			s.held[group] = sum
		} else {
			delete(s.held, group)
		}
	}
}

// Allows reports whether an owner may take more of the pool.
func (s *Shares) Allows(o Owner, used, limit int64) bool {
	if used < limit/2 || used < limit && o.ID == "" {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	free, unknown := 1.25*float64(limit)-float64(used), max(0, used-s.added)
	if s.held[o] == 0 && unknown < limit { // an owner's first request passes those of its neighbors
		free *= 2
	}
	for group, multiple := range o.groups {
		if float64(s.held[group]+unknown) >= float64(multiple)*free {
			return false
		}
	}
	return true
}
