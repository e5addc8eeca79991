package query

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// A read model has no serving revision until its first rebuild is complete, and the states of all its
// entities are empty until then. The checks in this file make reads, queries and lists fail with an
// explanation during that time, because a client would mistake an empty state for a real result.

// verdicts caches the results of [Service.checkServing] briefly, because computing one requires a call to
// every shard.
type verdicts struct {
	mu     sync.Mutex
	began  time.Time
	byName map[journal.Model]error
}

func (v *verdicts) get(m journal.Model) (known bool, verdict error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Since(v.began) >= journal.RetryUnserved {
		v.began, v.byName = time.Now(), map[journal.Model]error{}
	}
	verdict, known = v.byName[m]
	return known, verdict
}

func (v *verdicts) put(m journal.Model, verdict error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.byName[m] = verdict
}

// isModel reports whether a kind is a read model in this binary.
func (s *Service) isModel(kind string) bool { return journal.Newest(s.cfg.Registry.Kind(kind)) != nil }

// checkServing returns nil if the read model has a serving revision, or if the tenant has no journal entries
// to build it from. Otherwise it returns an error that explains why the read model cannot be read yet.
func (s *Service) checkServing(ctx context.Context, m journal.Model) error {
	if s.cfg.Journals.Serving(m) > 0 {
		return nil
	}
	if known, verdict := s.verdicts.get(m); known {
		return verdict
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ledger, err := s.ledger(ctx, m.Tenant, nil)
	if ledger.GetServing()[m.Kind] > 0 {
		return nil
	}
	var parts []*nodev1.ProjectionPart
	if err == nil {
		parts, err = s.census(ctx, m)
	}
	if err != nil {
		return model.Errorf(model.NotExecuted, "cannot tell whether read model %q serves: %v", m.Kind, err)
	}
	def := s.cfg.Registry.Kind(m.Kind)
	if journal.Newest(def) == nil {
		return model.Errorf(model.NotExecuted, "a deploy has just removed read model %q", m.Kind)
	}
	p := projectionStatus(def, ledger, parts)
	// A shard's leader reports revision 0 if its binary lacks the read model. The status p then lacks that
	// shard's entities, so its counts may be too low.
	counted := !slices.ContainsFunc(parts, func(part *nodev1.ProjectionPart) bool { return part.GetRevision() == 0 })
	var verdict error
	if !counted || p.GetEntities() > 0 || p.GetState() == writv1.Projection_INCOMPLETE {
		verdict = errUnserved(p)
	}
	s.verdicts.put(m, verdict)
	return verdict
}

// errUnserved returns the error for reading a read model that has no serving revision. The error tells the
// caller to retry, unless the read model's status shows that an operator has to act first.
func errUnserved(p *writv1.Projection) error {
	reason := p.GetReason()
	if reason == "" {
		reason = fmt.Sprintf("revision %d is being built, and %d entities are left: retry", p.GetRevision(), p.GetBehind())
	}
	e := model.Errorf(model.NotExecuted, "read model %q does not serve yet: %s", p.GetKind(), reason).Retry(journal.RetryUnserved)
	if p.GetState() == writv1.Projection_STUCK || p.GetState() == writv1.Projection_INCOMPLETE {
		e = model.Errorf(model.HandlerPanic, "read model %q cannot serve: %s", p.GetKind(), reason)
	}
	return e.With("projection", p.GetState().String())
}

// checkSwitched returns an error if any of the read model's entities in this shard does not yet show the
// results of a revision. Such an entity's state is still empty.
func (s *Service) checkSwitched(ctx context.Context, store *persistence.Store, m journal.Model) error {
	plan := s.hidden(m.Kind)
	if plan == nil || !plan.IsModel() {
		return nil
	}
	unshown := persistence.Selection{
		Tenant: m.Tenant, Kind: m.Kind, Index: persistence.Index{Name: plan.Upkeep}, From: journal.Unshown, To: journal.Unshown + "\x00",
	}
	found := false
	if _, err := store.Select(unshown, persistence.Place{}, func(persistence.Selected) bool {
		found = true
		return false
	}); err != nil || !found {
		return err
	}
	if err := s.checkServing(ctx, m); err != nil {
		return err
	}
	return journal.ErrSwitching(m.Kind)
}
