package sink

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"

	"writ/internal/lineage"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// originCluster returns the cluster that emitted an event, and the event's epoch there. The event's id
// derives from these, so that a receiver recognizes it after a restore.
//
// There is one exception. A forced recovery can keep an event that the old cluster never committed, and the
// old cluster may have given the same id to a different event. To get an id of its own, the kept event counts
// as emitted by the recovered cluster.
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
	return row.GetEpoch() >= r.GetEpoch() && at <= lineage.FenceTime(r)
}

// earliestCall returns the earliest time at which the old cluster, before it was replaced by the given
// restore, could have made the sink call for an event. That is normally the time of the event's cause, but
// never earlier than the backup, because the restored ledger would contain an earlier call. If the cause is a
// command that arrived after the restore, the result is the time of the backup, because the command may be a
// retry of one that the old cluster received at any time.
func earliestCall(row *recordv1.Row, r *nodev1.Restore) int64 {
	if row.GetCausedAt() == 0 && row.GetAcceptedAt() > r.GetRestoredAt() {
		return r.GetCutAt()
	}
	return max(cmp.Or(row.GetCausedAt(), row.GetAcceptedAt()), r.GetCutAt())
}

// markInDoubt sets call.InDoubt if the cluster was restored, and the old cluster may have made the same call
// after the backup was taken. It does so only once per restore, so that it does not undo an operator's
// verdict.
//
// Sometimes a call is unsafe even if the receiver remembers idempotency keys, for example because the old
// cluster would have used another key. markInDoubt then returns the reason, and the lane must be parked.
func (k *sink) markInDoubt(restores []*nodev1.Restore, call *sinkv1.Call, row *recordv1.Row) (park string) {
	for _, r := range restores {
		waited := row.GetEpoch() < r.GetEpoch()
		if call.GetRestored() >= r.GetEpoch() || r.GetRepeatCalls() {
			continue
		}
		if how := row.GetSalvaged(); r.GetCutAt() == 0 && (how == recordv1.Row_ITSELF && waited || how == recordv1.Row_ANCESTOR) {
			call.InDoubt, call.Restored, call.Reason = true, r.GetEpoch(), "the cluster was recovered by force"
			park = "its cause may never have been committed, and its client may have cancelled it"
			if waited && call.GetEventId() != call.GetIdempotencyKey() {
				call.Reason += fmt.Sprintf("; the old one gave the id %s to this event or to another one", eventID(r.GetFormerClusterId(), row.GetEpoch(), row))
			}
			continue
		}
		if !waited && !repeated(row, r) {
			continue
		}
		if !k.promise.OpenMark {
			call.InDoubt = call.GetInDoubt() || waited
			continue
		}
		if !guarded(call) {
			e, _ := k.event(row) // ignore the error; sink.begin encodes the event again and reports it
			call.FirstAt = earliestCall(row, r)
			call.LastAt, call.RequestSha256 = call.GetFirstAt(), k.digest(&e)
		}
		call.InDoubt, call.Restored, call.Reason = true, r.GetEpoch(), "the cluster was restored, and the old one may have made the call"
		switch sum := sha256.Sum256([]byte(k.stored.GetJson())); {
		case !waited && (call.GetIdempotencyKey() == "" || !r.GetStableKeys() || !k.promise.SendsKey):
			park = "it would have had another id there"
		case !bytes.Equal(sum[:], r.GetSinks()[k.name]):
			park = "the sink's definition has changed since"
		}
	}
	if park != "" {
		// Store a request hash that can never match, so that the lane is parked again if an operator replays
		// it.
		call.RequestSha256 = make([]byte, sha256.Size)
	}
	return park
}
