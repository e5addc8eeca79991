package sink

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"writ/actors/sink/callstate"
	"writ/base/metastate"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const restoredReason = "the cluster was restored, and the old one may have made the call"

// originCluster returns the id and the epoch of the cluster that emitted an event. The event's id is derived
// from these, so that it stays the same after a restore and a receiver still recognizes the event.
//
// There is one exception. A forced recovery can keep an event that the old cluster never committed, and the
// old cluster may have given the same id to a different event. The kept event therefore counts as emitted by
// the recovered cluster, which gives it an id of its own.
func originCluster(s *nodev1.MetaState, row *recordv1.Row) (cluster string, epoch uint64) {
	epoch, salvaged := row.GetEpoch(), row.GetSalvaged() == recordv1.Row_ITSELF
	for _, r := range s.GetRestores() {
		switch {
		case epoch >= r.GetEpoch():
		case salvaged:
			epoch, salvaged = r.GetEpoch(), false
		default:
			return r.GetFormerClusterId(), epoch
		}
	}
	return s.GetClusterId(), epoch
}

// repeated reports whether an event was emitted after the given restore, but comes from work that the old
// cluster may also have done. If so, the receiver may already have the same event.
func repeated(row *recordv1.Row, r *nodev1.Restore) bool {
	at := cmp.Or(row.GetCausedAt(), row.GetAcceptedAt())
	return row.GetEpoch() >= r.GetEpoch() && at <= metastate.FenceTime(r)
}

// madeBeforeRestore reports whether a cluster that this one has replaced may have made a call, and the call's ledger
// entry does not account for that yet. Until a restore is resumed, the old cluster may still be running.
func madeBeforeRestore(restores []*nodev1.Restore, call *callstate.Call, row *recordv1.Row) bool {
	return slices.ContainsFunc(restores, func(r *nodev1.Restore) bool {
		return call.Restored < r.GetEpoch() && (row.GetEpoch() < r.GetEpoch() || repeated(row, r) ||
			r.GetPaused() && r == restores[len(restores)-1] || row.GetSalvaged() != recordv1.Row_SALVAGED_UNSPECIFIED)
	})
}

// Redefined implements definitions.Follower. A restore remembers each sink's definition, to tell whether the old
// cluster has called the same receiver. If the new definition keeps that receiver, it takes the old one's place.
func (s *Set) Redefined(state *nodev1.MetaState, name, old, next string) {
	was, is, declared := sha256.Sum256([]byte(old)), sha256.Sum256([]byte(next)), s.Declarations()
	for _, r := range state.GetRestores() {
		if bytes.Equal(r.GetSinks()[name], was[:]) && s.sameReceiver(declared.Complete(name, old), declared.Complete(name, next)) {
			r.Sinks[name] = is[:]
		}
	}
}

// earliestCall returns the earliest time at which the old cluster could have made the sink call for an event.
// The old cluster is the one that the restore r replaced.
//
// The result is normally the time of whatever caused the event, less the time by which a client's clock may
// have moved that ahead. It is never before the backup, because a call
// from before the backup would be in the sink's restored ledger. If the cause is a command that arrived after
// the restore, the result is the time of the backup, because the command may be a retry of one that the old
// cluster received at any time. The same holds for an event that waited in the backup, because a fast
// clock may have put its own time after the call.
func earliestCall(row *recordv1.Row, r *nodev1.Restore) int64 {
	mayBeRetry := row.GetCausedAt() == 0 && row.GetAcceptedAt() > r.GetRestoredAt()
	inBackup := row.GetEpoch() < r.GetEpoch() && r.GetCutAt() != 0 // a forced recovery has no cut
	if mayBeRetry || inBackup {
		return r.GetCutAt()
	}
	return max(cmp.Or(row.GetCausedAt(), row.GetAcceptedAt())-int64(metastate.MaxAllowance), r.GetCutAt())
}

// doubtAfter records why the cluster before a restore may have made a call.
func doubtAfter(r *nodev1.Restore, call *callstate.Call, reason string) {
	call.Move(callstate.Restore)
	call.Restored, call.Reason = r.GetEpoch(), reason
}

// markInDoubt puts a call in doubt if the cluster was restored, and the old cluster may have made the same call
// after the backup was taken. It does so only once per restore, so that the call is not in doubt again after
// an operator has settled it.
//
// Sometimes making the call risks a duplicate even if the receiver remembers idempotency keys, for example
// because the old cluster would have used another key. markInDoubt then returns the reason, and the lane must
// be parked.
func (k *sink) markInDoubt(restores []*nodev1.Restore, call *callstate.Call, row *recordv1.Row) (park string) {
	for _, r := range restores {
		if call.Restored < r.GetEpoch() && row.GetSalvaged() == recordv1.Row_DOUBTED_UNDO && repeated(row, r) {
			doubtAfter(r, call, restoredReason+" under another id, so look for it by its contents")
			park = "it results from a child saga's undo, while the old cluster may have used the undo of that saga's parent"
		}
		waited := row.GetEpoch() < r.GetEpoch()
		if call.Restored >= r.GetEpoch() || r.GetRepeatCalls() && (!waited || !row.GetRequest().GetIrreversible()) {
			continue
		}
		if how := row.GetSalvaged(); r.GetCutAt() == 0 && (how == recordv1.Row_ITSELF && waited || how == recordv1.Row_ANCESTOR) {
			doubtAfter(r, call, "the cluster was recovered by force")
			park = "its cause may never have been committed, and its client may have cancelled it"
			if waited && call.EventID != call.IdempotencyKey {
				call.Reason += fmt.Sprintf("; the old one gave the id %s to this event or to another one", eventID(r.GetFormerClusterId(), row.GetEpoch(), row))
			}
			continue
		}
		if waited && row.GetRequest().GetIrreversible() {
			doubtAfter(r, call, restoredReason)
			park = "it is irreversible, while the old cluster may instead have undone its saga"
			continue
		}
		if !waited && !repeated(row, r) {
			continue
		}
		if !k.promise.OpenMark {
			if waited {
				call.Move(callstate.Doubt)
			}
			if k.discard { // it is not repeated, so its outcome needs a verdict
				doubtAfter(r, call, restoredReason)
				if !waited && (call.EventID != call.IdempotencyKey || !r.GetStableKeys()) {
					call.Reason += " under another id, so look for it by its contents"
				}
			}
			continue
		}
		if !guarded(call) {
			e, _ := k.event(row, new(bool)) // ignore the error; prepare encodes the event again and reports it
			call.FirstAt = earliestCall(row, r)
			call.LastAt, call.RequestSHA256 = call.FirstAt, k.digest(&e)
		}
		doubtAfter(r, call, restoredReason)
		switch sum := sha256.Sum256([]byte(k.stored.GetJson())); {
		case !waited && (call.IdempotencyKey == "" || !r.GetStableKeys() || !k.promise.SendsKey):
			park = "it would have had another id there"
		case !bytes.Equal(sum[:], r.GetSinks()[k.name]):
			park = "the sink's definition has changed since"
		}
	}
	if park != "" {
		// A call that is in doubt is repeated only if its request still has the stored hash. Store a hash
		// that can never match, so that the lane is parked again if an operator replays the lane.
		call.RequestSHA256 = make([]byte, sha256.Size)
	}
	return park
}
