package sink

import (
	"bytes"
	"crypto/sha256"

	"writ/internal/mutant"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// birthplace is the cluster in which a row was emitted. Its id is made of that one, so that a
// receiver knows it again after a restore.
func birthplace(s *nodev1.MetaState, row *recordv1.Row) string {
	for _, r := range s.GetRestores() {
		if row.GetEpoch() < r.GetEpoch() && !mutant.Off(mutant.FormerID) {
			return r.GetFormerClusterId()
		}
	}
	return s.GetClusterId()
}

// doubt notes in a call what a former cluster may have done after the cut, of which the ledger
// knows nothing. It does so once for each restore, so that an operator's verdict stands. If
// not even a receiver that remembers its keys would recognise the call, it says why.
func (k *sink) doubt(restores []*nodev1.Restore, call *sinkv1.Call, row *recordv1.Row) (unrecognised string) {
	for _, r := range restores {
		waited := row.GetEpoch() < r.GetEpoch()
		// Its cause waited at the cut, so the former cluster may have emitted its twin.
		derived := row.GetParent() != nil && row.GetAcceptedAt() <= r.GetRestoredAt() && !waited
		if call.GetRestored() >= r.GetEpoch() || r.GetRepeatCalls() || !waited && !derived || mutant.Off(mutant.DoubtAfterRestore) {
			continue
		}
		if !k.promise.OpenMark {
			call.InDoubt = call.GetInDoubt() || waited
			continue
		}
		if !guarded(call) {
			e, _ := k.event(row) // begin refuses one that cannot be made
			// A call that was opened before the cut would be in the ledger.
			call.FirstAt = max(row.GetAcceptedAt(), r.GetCutAt())
			call.LastAt, call.RequestSha256 = call.GetFirstAt(), k.digest(&e)
		}
		call.InDoubt, call.Restored, call.Reason = true, r.GetEpoch(), "the cluster was restored, and the former one may have made the call"
		switch sum := sha256.Sum256([]byte(k.stored.GetJson())); {
		case derived:
			unrecognised = "it would have had another id there"
		case !bytes.Equal(sum[:], r.GetSinks()[k.name]):
			unrecognised = "the sink's definition has changed since"
		}
	}
	if unrecognised != "" {
		call.RequestSha256 = make([]byte, sha256.Size) // no request has it, so a replay of the lane parks again
	}
	return unrecognised
}
