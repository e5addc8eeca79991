package journal

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/actors/entity"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// LedgerKind and LedgerID name the ledger, an internal entity that exists once per tenant. It records which
// revision of each read model serves reads, and counts lost journal entries.
const (
	LedgerKind = "writ.journals"
	LedgerID   = "ledger"
)

// WithLedger appends the kind of the read models' ledger (LedgerKind) to the given list, if at least one kind
// in the list has a journal.
func WithLedger(kinds []model.Definer) []model.Definer {
	if !slices.ContainsFunc(kinds, func(k model.Definer) bool {
		return k != nil && k.Definition() != nil && len(k.Definition().Journals()) > 0
	}) {
		return kinds
	}
	// Give the ledger a long idempotency window, although it stores no keys. The shortest window of any kind
	// limits the clock skew that the cluster tolerates, and the ledger must not lower that limit.
	k := entity.NewKind[*journalv1.Ledger](LedgerKind, model.Internal(), entity.Window(365*24*time.Hour))
	entity.On(k, addLosses)
	entity.Handle(k, switchRevision, entity.AtLeastOnce())
	return append(slices.Clip(kinds), k)
}

func journalKey(kind, journal string) string          { return kind + "/" + journal }
func revisionKey(kind string, revision uint32) string { return fmt.Sprintf("%s/%d", kind, revision) }

func parseRevisionKey(key string) (kind string, revision uint32) {
	kind, number, _ := strings.Cut(key, "/")
	n, _ := strconv.ParseUint(number, 10, 32)
	return kind, uint32(n)
}

// Journals returns a name of the form "kind/journal" for each journal that the given projection reads. The
// read models' ledger uses these names as keys when it counts lost journal entries.
func Journals(p *model.Projection) (keys []string) {
	for _, f := range p.Folds {
		keys = append(keys, journalKey(f.Kind, f.Journal))
	}
	return keys
}

// Missing returns how many entries of the given journals were removed before they could be sent to the given
// revision of a read model.
func Missing(l *journalv1.Ledger, kind string, revision uint32, journals []string) uint64 {
	var n int64
	for _, key := range journals {
		losses := l.GetJournals()[key]
		n += int64(losses.GetDeleted()) + losses.GetAdjustments()[revisionKey(kind, revision)]
	}
	return uint64(max(n, 0))
}

func addLosses(_ *entity.Context, l *journalv1.Ledger, lost *journalv1.Lost) error {
	if l.Journals == nil {
		l.Journals = map[string]*journalv1.Losses{}
	}
	for key, more := range lost.GetJournals() {
		sum := &journalv1.Losses{Deleted: l.GetJournals()[key].GetDeleted() + more.GetDeleted(), Adjustments: map[string]int64{}}
		maps.Copy(sum.GetAdjustments(), l.GetJournals()[key].GetAdjustments())
		for revision, n := range more.GetAdjustments() {
			sum.Adjustments[revision] += n
		}
		l.Journals[key] = sum
	}
	return nil
}

func switchRevision(_ *entity.Context, l *journalv1.Ledger, to *journalv1.Switch) (*journalv1.Ledger, error) {
	kind, revision := to.GetKind(), to.GetRevision()
	if revision <= l.GetServing()[kind] || Missing(l, kind, revision, to.GetJournals()) > 0 {
		return l, nil
	}
	if l.Serving == nil {
		l.Serving = map[string]uint32{}
	}
	l.Serving[kind] = revision
	for _, losses := range l.GetJournals() {
		maps.DeleteFunc(losses.GetAdjustments(), func(key string, _ int64) bool {
			of, n := parseRevisionKey(key)
			return of == kind && n < revision
		})
	}
	return l, nil
}

// reportGap tells the ledger that retention has removed journal entries before they were sent to one revision
// of a read model.
func (t *Turn) reportGap(j *journalv1.Journal, at *journalv1.Position) {
	gap := map[string]int64{revisionKey(at.GetKind(), at.GetRevision()): int64(j.GetRemoved() - at.GetSent())}
	t.report(map[string]*journalv1.Losses{journalKey(t.Plan.Def.Name(), j.GetName()): {Adjustments: gap}})
}

// reportDeletion tells the ledger that the entity is being deleted, which means that future revisions of read
// models will lack the entity's journal entries.
func (t *Turn) reportDeletion() {
	lost := map[string]*journalv1.Losses{}
	for _, j := range t.header.GetJournals() {
		losses := &journalv1.Losses{Deleted: j.GetLast(), Adjustments: map[string]int64{}}
		for _, at := range j.GetPositions() {
			losses.Adjustments[revisionKey(at.GetKind(), at.GetRevision())] = -int64(at.GetSent())
		}
		lost[journalKey(t.Plan.Def.Name(), j.GetName())] = losses
	}
	t.report(lost)
}

func (t *Turn) report(lost map[string]*journalv1.Losses) {
	if len(lost) > 0 {
		t.Context.Emit(model.To(LedgerKind, LedgerID), &journalv1.Lost{Journals: lost})
	}
}

// recoveryKey is the key in a read model's ledger under which [AddMismatches] stores its counts of mismatched
// events. The counts are stored in the ledger's Journals map, as if they belonged to a journal.
const recoveryKey = Hidden + "recovery"

// AddMismatches records in a ledger that a revision of a read model no longer matches the journals that it was
// computed from. A forced recovery calls it if a lane's emitter and destination disagree about which events
// were sent to that revision.
func AddMismatches(l *journalv1.Ledger, kind string, revision uint32, mismatchedEvents uint64) {
	losses := &journalv1.Losses{Adjustments: map[string]int64{revisionKey(kind, revision): int64(mismatchedEvents)}}
	_ = addLosses(nil, l, &journalv1.Lost{Journals: map[string]*journalv1.Losses{recoveryKey: losses}}) // it never fails
}

// Mismatches returns the largest number of mismatched events that [AddMismatches] has recorded for the given
// revision of a read model or for any higher one. It also returns the highest such revision with mismatches.
//
// Higher revisions matter because the ledger may have made one of them the serving revision, and a forced
// recovery can lose that change. An entity that had learned of the change has stopped sending journal entries
// to the lower revisions, so those are incomplete too.
func Mismatches(l *journalv1.Ledger, kind string, revision uint32) (events uint64, highest uint32) {
	for key, count := range l.GetJournals()[recoveryKey].GetAdjustments() {
		if of, n := parseRevisionKey(key); of == kind && n >= revision && count > 0 {
			events, highest = max(events, uint64(count)), max(highest, n)
		}
	}
	return events, highest
}
