package saga

import (
	"fmt"
	"time"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// A receiver answers a known idempotency key with its first reply, even if that call has been undone since. So a saga
// claims the keys of its calls, and another saga of its entity cannot use them. Two calls can share a key only if
// neither can be undone.

// Claims holds the claims of one entity.
type Claims interface {
	// ID returns a hash of the key that a call's receiver gets.
	ID(at Place) []byte
	// Window returns how long the receiver of a sink remembers keys, or 0 if it does not.
	Window(sink string) time.Duration
	Get(id []byte) (*recordv1.KeyClaim, error)
	// Put stores a claim until the given time, or removes it if it is nil.
	Put(id []byte, claim *recordv1.KeyClaim, until int64)
}

// isExclusive reports whether a call is an undo or has one. An ancestor's undo can reverse what a child cannot.
func (m *Machine) isExclusive(at Place) bool {
	r := m.request(at)
	return at.Undo || hasUndo(r) || (r.GetIrreversible() && !m.hasOnlyOwnUndos())
}

// needsClaim reports whether a call's key could meet that of another saga, with harm. A derived key meets only the same
// call of a saga that repeats this one, so the claims of the requests with an undo cover the others.
func (m *Machine) needsClaim(at Place, claims Claims) bool {
	call := at.Call
	return call.GetSink() && call.GetClaim() == nil &&
		(call.GetKey() != "" || (!at.Undo && m.isExclusive(at))) && claims.Window(call.GetKind()) > 0
}

// refuseClaimed refuses the first of the calls whose key is not free.
func (m *Machine) refuseClaimed(claims Claims, calls []Place) (refused bool, _ error) {
	for _, at := range calls {
		if !m.needsClaim(at, claims) {
			continue
		}
		other, err := claims.Get(claims.ID(at))
		if err != nil {
			return false, err
		}
		if other == nil || other.GetSaga() == m.Id || (!other.GetExclusive() && !m.isExclusive(at)) {
			continue
		}
		m.open(at) // operators name a call by its number
		m.record(at, Answer{State: recordv1.SagaCall_REFUSED, Refusal: keyUsed(at, other)})
		return true, nil
	}
	return false, nil
}

// keyUsed returns the refusal of a call whose key another saga has claimed. A new key makes the call take effect again,
// so it is advised only if the first call is known to be undone.
func keyUsed(at Place, other *recordv1.KeyClaim) *recordv1.Refusal {
	remedy := "name a new key for each try, for example with a counter in the entity's state"
	if at.Call.GetKey() == "" {
		remedy = "send the command with a new idempotency key"
	}
	owner := "saga " + other.GetSaga()
	if other.State != nil {
		owner += ", which " + map[recordv1.Saga_State]string{
			recordv1.Saga_RUNNING: "is open", recordv1.Saga_COMPLETED: "has completed",
			recordv1.Saga_UNDONE: "was undone", recordv1.Saga_ABANDONED: "was abandoned",
		}[other.GetState()] + ","
	}
	advice := "that call may still be in effect, and another key would repeat the effect, so reject a repeated command in the saga's first step"
	if at.Undo {
		advice = "check at the receiver whether this undo is still needed, and give each undo a key of its own"
	} else if other.GetExclusive() && other.GetState() == recordv1.Saga_UNDONE {
		advice = remedy
	}
	return Refuse(model.CallKeyUsed, fmt.Sprintf(
		"the request to %s was not sent, because %s has used its key, and the receiver would repeat that reply: %s", at.Call.GetKind(), owner, advice))
}

// newClaim returns a claim of the saga as it is now.
func (m *Machine) newClaim(exclusive bool) *recordv1.KeyClaim {
	claim := &recordv1.KeyClaim{Saga: m.Id, Exclusive: exclusive}
	switch {
	case IsOpen(m.Saga):
		claim.State = recordv1.Saga_RUNNING.Enum()
	default:
		claim.State = m.State.Enum()
	}
	return claim
}

// updateClaims claims the keys of new calls, frees those of calls without an effect, and lets all expire once the saga
// has ended.
func (m *Machine) updateClaims(claims Claims) error {
	var changed []Place
	held := map[string]bool{} // by id: whether the claim is exclusive
	for request, r := range requests(m.Saga) {
		for _, at := range []Place{request, {request.Step, request.Position, true, r.GetUndo()}} {
			call := at.Call
			live := call.GetSentAt() != 0 && (!isDefinite(call) || mayHaveEffect(call)) && call.GetState() != recordv1.SagaCall_PLANNED
			isNew := live && m.needsClaim(at, claims)
			if isNew {
				call.Claim = claims.ID(at)
			}
			if live && call.GetClaim() != nil {
				held[string(call.GetClaim())] = held[string(call.GetClaim())] || m.isExclusive(at)
			}
			if call.GetClaim() != nil && (isNew || !live || !IsOpen(m.Saga)) {
				changed = append(changed, at)
			}
		}
	}
	for _, at := range changed {
		id := at.Call.GetClaim()
		stored, err := claims.Get(id)
		if err != nil {
			return err
		}
		exclusive, live := held[string(id)]
		until := later(m.Now, int64(max(1, claims.Window(at.Call.GetKind()))))
		own := stored == nil || stored.GetSaga() == m.Id
		switch {
		case !live:
			at.Call.Claim = nil
			if own && stored.GetExclusive() { // other sagas may rely on one that is not exclusive
				claims.Put(id, nil, 0)
			}
		case !own && stored.GetExclusive(): // both sagas have used the key before keys were claimed
		case !own:
			claims.Put(id, stored, until)
		case exclusive && IsOpen(m.Saga):
			claims.Put(id, m.newClaim(true), Never)
		default:
			claims.Put(id, m.newClaim(exclusive), until)
		}
	}
	return nil
}

// ClaimIDs returns the ids of a saga's claims.
func ClaimIDs(s *recordv1.Saga) (ids [][]byte) {
	for _, r := range requests(s) {
		for _, call := range []*recordv1.SagaCall{r.GetCall(), r.GetUndo()} {
			if call.GetClaim() != nil {
				ids = append(ids, call.GetClaim())
			}
		}
	}
	return ids
}
