package combined

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/check"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	totalKind entity.Name[*v1.Total] = "total"
	// rowsPerPosting is well within the limit for one entry, but not for many entries together.
	rowsPerPosting = maxTableWrites / 10
	foldBug        = "the fold has a bug"
)

// totals is a read model of the first kind's journals. Deploys add it, raise and lower its revision,
// keep or drop the previous revision, and give the newest revision a bug.
type totals struct {
	defaults
	source    *kind
	refs      []entity.Ref // the source's entities
	revision  option[uint32]
	dropOlder option[bool]
	buggy     option[bool]

	replayedAfter int // the number of deploys and restores before the latest replay
}

func newTotals(a *application) *totals {
	return &totals{
		source:    a.all[0],
		refs:      a.refs[:population+busyEntities],
		revision:  option[uint32]{name: "read model revision", values: []uint32{0, 1, 2, 3, 4}, stays: true},
		dropOlder: option[bool]{name: "drop the previous revision", values: []bool{false, true}},
		buggy:     option[bool]{name: "bug in the newest revision", values: []bool{false, true}},
	}
}

func (t *totals) options() []setting {
	return []setting{t.revision.setting(), t.dropOlder.setting(), t.buggy.setting()}
}

// revisions returns the revisions that a release contains.
func (t *totals) revisions(r release) (all []uint32) {
	newest := t.revision.of(r)
	if newest > 1 && !t.dropOlder.of(r) {
		all = append(all, newest-1)
	}
	if newest > 0 {
		all = append(all, newest)
	}
	return all
}

// hasFoldBug reports whether a kind is the read model, and the deployed release makes its fold fail.
func (w *world) hasFoldBug(kind string) bool {
	return kind == string(totalKind) && slices.ContainsFunc(w.features, func(f feature) bool {
		t, ok := f.(*totals)
		return ok && t.buggy.of(w.release())
	})
}

// works reports whether a release contains a revision without a bug.
func (t *totals) works(r release, revision uint32) bool {
	return slices.Contains(t.revisions(r), revision) && (revision < t.revision.of(r) || !t.buggy.of(r))
}

// totalOf is the id of the total into which an entity is folded. Most entities share one.
func totalOf(id string) string {
	if id == idOf(2) {
		return "t1"
	}
	return "t0"
}

func (t *totals) journal() entity.Journal[*v1.Record, *v1.Mark] {
	return postings(entity.Name[*v1.Record](t.source.name))
}

func (t *totals) kinds(r release) []entity.Definer {
	if t.revision.of(r) == 0 {
		return nil
	}
	k := totalKind.Kind()
	route := func(e entity.JournalEntry[*v1.Mark]) string { return totalOf(e.ID) }
	for _, revision := range t.revisions(r) {
		entity.Project(k, revision, entity.Fold(t.journal(), route, func(c *entity.Context, s *v1.Total, p *v1.Mark) error {
			id := c.Source().ID
			if !t.works(r, revision) && id == idOf(0) && p.GetValue()%20 == 3 {
				return errors.New(foldBug)
			}
			if !slices.Contains(s.GetRevisions(), revision) {
				s.Revisions = append(s.Revisions, revision)
			}
			if s.Folded == nil {
				s.Folded = map[string]string{}
			}
			s.Folded[id] = string(check.Heard(s.GetFolded()[id]).Add(p.GetValue()))
			for row := range rowsPerPosting {
				rowTable.Put(c, fmt.Sprint(id, "/", row, "/", p.GetValue()%20), &v1.Mark{})
			}
			return nil
		}))
	}
	return []entity.Definer{k}
}

func (t *totals) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		ref := pick(u.Rand, t.refs...)
		if total, _, err := get(w, totalKind, ref.Tenant, totalOf(ref.ID)); err == nil && !t.mayHaveGaps(w, ref.Tenant) {
			if folded := check.Heard(total.GetFolded()[ref.ID]); folded.Prefix() < 0 || len(total.GetRevisions()) > 1 {
				w.report(violated("a read model is the fold of a prefix", "of %v, it has {%v}", ref, total))
			}
		}
		u.wait(6 * time.Second)
	}}
}

// mayHaveGaps reports whether a serving revision can lack entries through no fault of Writ: a
// recovery has lost them, or they were removed while a release lacked that revision.
func (t *totals) mayHaveGaps(w *world, tenant string) bool {
	var seen []uint32
	dropped, retention := false, false
	for _, d := range w.deploysSince(w.start) {
		revisions := t.revisions(d.release)
		dropped = dropped || slices.ContainsFunc(seen, func(revision uint32) bool { return !slices.Contains(revisions, revision) })
		retention = retention || t.source.retainFor.of(d.release) > 0 || t.source.retainLast.of(d.release) > 0
		seen = append(seen, revisions...)
	}
	return dropped && retention || t.recoveredApart(w, tenant)
}

// recoveredApart reports whether a recovery has said that it may have taken a journal and a total from different moments.
func (*totals) recoveredApart(w *world, tenant string) bool {
	return w.anyRecovery(func(r *restoreReport) bool { return slices.Contains(r.ReadModels, struct{ Tenant string }{tenant}) })
}

// repair replays the parked lanes once after each deploy or restore, as the manual advises after a fix.
func (t *totals) repair(w *world, lanes []*nodev1.LaneInfo) {
	changes := len(w.deploysSince(w.start)) + w.generation
	if stuckFor(lanes, foldBug) && changes > t.replayedAfter && w.healthySince(time.Now()) &&
		w.writ("lanes", "replay", "--destination", string(totalKind), "--reason", foldBug, "--yes").status == 0 {
		t.replayedAfter = changes
	}
}

func (t *totals) explains(w *world, lane *nodev1.LaneInfo) bool {
	return lane.GetDestination().GetKind() == string(totalKind) && t.buggy.of(w.release()) &&
		strings.Contains(lane.GetLane().GetReason()+lane.GetTrouble(), foldBug)
}

func (t *totals) unfinished(w *world, _ []*nodev1.LaneInfo) error {
	if t.revision.of(w.release()) == 0 {
		return nil
	}
	var errs []error
	for _, tenant := range tenants() {
		errs = append(errs, t.checkTenant(w, tenant))
	}
	return errors.Join(errs...)
}

func (t *totals) checkTenant(w *world, tenant string) error {
	ctx, cancel := w.as(tenant, callTimeout)
	defer cancel()
	status, err := w.client.Projection(ctx, string(totalKind))
	if err != nil {
		return fmt.Errorf("the status of the read model: %w", err)
	}
	told, folded := map[check.Lane]int64{}, map[check.Lane]check.Heard{}
	var unreadable error
	removed, read := false, map[string]*v1.Total{}
	for _, ref := range t.refs {
		if ref.Tenant != tenant {
			continue
		}
		page, err := client.ReadJournalPage(ctx, w.client, t.journal(), ref.ID, client.JournalOptions{PageSize: 1})
		if err != nil {
			return err
		}
		lane := check.Lane{Source: ref.ID, Destination: totalOf(ref.ID)}
		told[lane], removed = int64(page.Last), removed || page.First > 1
		if unreadable == nil && read[lane.Destination] == nil {
			read[lane.Destination], _, unreadable = get(w, totalKind, tenant, lane.Destination)
		}
		folded[lane] = check.Heard(read[lane.Destination].GetFolded()[ref.ID])
	}
	r, serving := w.release(), status.GetServingRevision()
	newest, current := t.revision.of(r), status.GetState() == writv1.Projection_CURRENT
	w.count("a read model is " + status.GetState().String())
	wrong := check.Order(told, folded)
	switch {
	case !current && t.works(r, newest) && newest >= serving && !removed && !t.recoveredApart(w, tenant):
		return violated("a rebuild succeeds wherever live folding does", "tenant %s: {%v}", tenant, status)
	case unreadable != nil && serving > 0 && t.works(r, serving) && !t.recoveredApart(w, tenant):
		return violated("a read model serves if it can", "tenant %s: {%v}: %v", tenant, status, unreadable)
	case unreadable != nil || wrong == nil:
		return nil
	case current && status.GetMissingEntries() == 0:
		return violated("a read model that is current is complete", "tenant %s: {%v}: %v", tenant, status, wrong.Error())
	case serving == 0:
		return violated("a read model that cannot serve says so", "tenant %s: {%v}: %v", tenant, status, wrong.Error())
	case t.works(r, serving) && !t.mayHaveGaps(w, tenant):
		return violated("a working revision keeps up", "tenant %s: {%v}: %v", tenant, status, wrong.Error())
	}
	return nil
}
