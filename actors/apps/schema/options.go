package schema

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// options reports each change to the kind's options that causes data to be removed sooner, such as a shorter
// idempotency window or journal retention.
func (k *kindDiff) options() {
	old, next, entities := k.old.GetOptions(), k.next.GetOptions(), Amount{States: sum(k.stored.GetStates())}
	if was, is := k.window(old), k.window(next); is < was {
		k.add(false, "its idempotency window shrinks from %v to %v; a later retry is refused as EXPIRED, or executed again if it has no issued_at", was, is)
		previous := k.cluster.Previous.GetKinds()[k.def.Name()].GetSchema()
		k.last().refuseIf(k.cluster.mayHave(entities) && (previous == nil || is < k.window(previous.GetOptions())))
	}
	if was, is := old.GetIdleExpiry(), next.GetIdleExpiry(); tighter(was, is) {
		k.affect(false, entities, "its ExpireIdle changes from %s to %s; entities that are idle for that long are deleted, "+
			"and a rollback does not bring them back", ageText(was), ageText(is))
		k.last().refuseIf(k.cluster.mayHave(entities))
	}
	if !old.GetPurgesDeleted() && next.GetPurgesDeleted() && next.GetRevision() == 0 {
		k.add(false, "it gets the option PurgeDeleted; an id that is used again after its purge begins at version 0")
	}
	for name, is := range next.GetRetentions() {
		// Skip a journal if the deployed binary has no retention setting for it and no entries are stored.
		// The first condition alone is not enough: even if the deployed binary does not keep the journal,
		// entries may remain from an earlier binary.
		was := old.GetRetentions()[name]
		if was == nil && k.entries(name).JournalEntries == 0 {
			continue
		}
		const lost = "entries beyond that are removed, and a rollback does not bring them back"
		if tighter(was.GetMaxAge(), is.GetMaxAge()) {
			k.affect(false, k.entries(name), "the RetainFor of journal %q changes from %s to %s; %s", name, ageText(was.GetMaxAge()), ageText(is.GetMaxAge()), lost)
			k.last().refuseIf(k.cluster.mayHave(k.entries(name)))
		}
		if tighter(was.GetMaxEntries(), is.GetMaxEntries()) {
			k.affect(false, k.entries(name), "the RetainLast of journal %q changes from %s to %d; %s", name, limitText(was.GetMaxEntries()), is.GetMaxEntries(), lost)
			k.last().refuseIf(k.cluster.mayHave(k.entries(name)))
		}
	}
}

// window returns the idempotency window that the kind has in this cluster. That is the operator's setting for
// the kind if there is one, else the window in the given options, else the cluster's default.
func (k *kindDiff) window(o *nodev1.KindOptions) time.Duration {
	contract := k.cluster.Contract
	return time.Duration(cmp.Or(contract.GetWindowByKind()[k.def.Name()], o.GetWindow(), contract.GetWindow()))
}

// tighter reports whether a limit becomes lower. 0 means no limit.
func tighter[N int64 | uint64](was, is N) bool { return is != 0 && (was == 0 || is < was) }

func ageText(nanos int64) string {
	if nanos == 0 {
		return "none"
	}
	return time.Duration(nanos).String()
}

func limitText(n uint64) string {
	if n == 0 {
		return "none"
	}
	return strconv.FormatUint(n, 10)
}

// readModel reports the effects of changing a read model's revision. It also warns if a new revision could
// never serve reads, because journal entries that it needs have been removed.
func (k *kindDiff) readModel() {
	old, next, entities := k.old.GetOptions(), k.next.GetOptions(), Amount{States: sum(k.stored.GetStates())}
	was, is, serving := old.GetRevision(), next.GetRevision(), k.stored.GetServingRevision()
	switch {
	case is == 0 && was == 0:
	case is == 0:
		k.affect(false, entities, "it is no longer a read model; its states stop following the journals, and its tables appear empty")
	case old != nil && was == 0:
		k.affect(true, entities, "it becomes a read model, so a rebuild replaces its states; give the read model a new name")
	case is < serving:
		k.affect(false, entities, "its revision goes down from %d, which serves, to %d, so the read model is stuck; deploy these functions as revision %d", serving, is, max(was, serving)+1)
	case is < was:
		k.add(false, "its revision goes down from %d to %d; if revision %[1]d starts to serve before the deploy is done, the read model is stuck", was, is)
	case is > was && was > 0:
		k.affect(false, entities, "its revision goes up from %d to %d; once that serves, a rollback leaves the read model stuck", was, is)
	case is == was && !slices.Equal(old.GetFolds(), next.GetFolds()):
		k.affect(false, entities, "revision %d folds the journals %s instead of %s; raise the revision to rebuild it",
			is, strings.Join(next.GetFolds(), ", "), strings.Join(old.GetFolds(), ", "))
		k.last().refuseIf(k.cluster.mayHave(entities))
	}
	if is <= max(was, serving) {
		return
	}
	for _, fold := range next.GetFolds() {
		kind, name, _ := strings.Cut(fold, "/")
		removed := k.cluster.Stored[kind].GetJournals()[name].GetRemoved()
		if removed > 0 && !k.def.AllowsGaps() {
			k.add(false, "revision %d cannot be complete, and would never serve: retention or deletions have removed %s of journal %q of kind %q; "+
				"to accept that, add the option entity.AllowGaps", is, textutil.Plural(removed, "entry", "entries"), name, kind)
		}
	}
}
