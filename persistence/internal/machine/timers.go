package machine

import (
	"writ/base/record"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	"writ/persistence/internal/shardfile"
)

// mutateTimer sets or removes a timer. A timeline or a claim goes to the bucket of finished work, and replaces one that
// an earlier format has stored among the timers.
func (sm *Machine) mutateTimer(key string, m *logentry.Mutation) {
	var value []byte
	if !m.Delete {
		value = codec.Clone(m.Value)
	}
	if sm.Rules().storesFinishedApart() && codec.RoleOf(key).Finished() {
		sm.deleteTimer(codec.FinishedBucket, key)
		if codec.IsFinished(value) {
			sm.deleteTimer(codec.TimersBucket, key)
			sm.putFinished(key, value)
			return
		}
	}
	if m.Delete {
		sm.deleteTimer(codec.TimersBucket, key)
		return
	}
	old := sm.view.Get(codec.TimersBucket, key)
	sm.indexTimer(key, old.Value, value)
	sm.put(codec.TimersBucket, key, value, old)
}

// indexTimer updates the index of due times when a timer changes. The parameters "old" and "now" are the
// timer's previous and new value, and nil means that there is no timer.
func (sm *Machine) indexTimer(key string, old, now []byte) {
	before, had := codec.TimerDueKey(key, old)
	after, has := codec.TimerDueKey(key, now)
	if had == has && before == after {
		return
	}
	if had {
		sm.delete(codec.TimersBucket, before, sm.view.Get(codec.TimersBucket, before))
	}
	if has {
		sm.put(codec.TimersBucket, after, codec.TimerDueValue(), sm.view.Get(codec.TimersBucket, after))
	}
}

// deleteTimer removes a timer from a bucket and from that bucket's index, if it is there.
func (sm *Machine) deleteTimer(b codec.Bucket, key string) {
	old := sm.view.Get(b, key)
	if due, ok := codec.TimerDueKey(key, old.Value); ok {
		sm.delete(b, due, sm.view.Get(b, due))
	}
	sm.delete(b, key, old)
}

// putFinished stores a timeline or a claim that does not exist.
func (sm *Machine) putFinished(key string, value []byte) {
	hash := sm.put(codec.FinishedBucket, key, value, shardfile.Found{})
	due, _ := codec.TimerDueKey(key, value)
	sm.put(codec.FinishedBucket, due, codec.DigestOf(value, hash).Encode(), shardfile.Found{})
}

// removeFinished removes each listed timeline or claim that is still due at the listed time. It reads their entries in
// the index, which are adjacent, but neither them nor their entities.
func (sm *Machine) removeFinished(list []logentry.FinishedTimer) {
	for _, f := range list {
		key := codec.Borrow(f.Key)
		due := codec.DueKey(f.Next, key)
		indexed := sm.view.Recall(codec.FinishedBucket, due)
		if !indexed.Exists() {
			continue
		}
		digest, err := codec.ParseDigest(indexed.Value)
		codec.Must(err)
		sm.delete(codec.FinishedBucket, due, indexed)
		sm.delete(codec.FinishedBucket, key, sm.view.Assume(codec.FinishedBucket, key, digest))
		if codec.RoleOf(key) == record.EndedSaga {
			sm.raiseNumber(idleSinceKey(f), uint64(sm.Header.LogTime))
		}
	}
}

// idleSinceKey returns the key that records when a timeline was removed. Its entity's idle time begins then.
func idleSinceKey(f logentry.FinishedTimer) string {
	ref, _, _ := codec.CutRef(codec.Borrow(f.Key)) // a malformed key is in no index
	if f.Expiring {
		return codec.PurgeIdleSince + codec.StateKey(ref)
	}
	return codec.PurgeKindIdleSince + ref.Kind
}
