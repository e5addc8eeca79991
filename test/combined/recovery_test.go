package combined

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/internal/tools/explain"
)

// This file has the trees of sagas that the old cluster ends after a backup, and that a forced recovery then takes from
// different moments. Their operator follows the manual, and must reach the end that the airline's books show.

// drawForRecovery returns trees in which nothing goes wrong, so that they end the same way each time.
func (s *sagas) drawForRecovery(r *rand.Rand) (roots []*tour) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var draw func(root *tour, depth int) *tour
	draw = func(root *tour, depth int) *tour {
		t := s.newTour(root, s.w.newCause("traveler"))
		t.deadline = false
		request := booking{}
		if depth > 0 {
			request.child = draw(t.root, depth-1)
		}
		t.steps = []tourStep{{action: "book", bookings: []*booking{s.add(t, request)}}}
		if root == nil || r.IntN(2) == 0 {
			t.steps = slices.Insert(t.steps, r.IntN(2), tourStep{action: "sleep"})
		}
		return t
	}
	for range 10 {
		t := draw(nil, 1+r.IntN(maxTourDepth))
		if r.IntN(3) == 0 {
			t.steps = append(t.steps, tourStep{action: "reject"})
		}
		roots = append(roots, t)
	}
	return roots
}

// backUpTreesThatEnd makes a manual backup while trees are open, and waits for their end.
func (s *sagas) backUpTreesThatEnd(r *rand.Rand) {
	s.w.endFaults()
	s.w.insist("cluster", "upgrade") // the manual asks for that before sagas are released
	roots := s.drawForRecovery(r)
	var ordering sync.WaitGroup
	for _, t := range roots {
		ordering.Go(func() { s.w.submit(t.request, time.Second) })
	}
	ordering.Wait()
	s.w.insist("backup", "create", "--unencrypted", "--to", s.w.backups("manual"), "--share", "100")
	s.w.pass(2 * tourDeadline)
	open, err := s.open()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range roots {
		isOpen := slices.ContainsFunc(open, func(listed listedSaga) bool { return listed.Label == t.cause })
		t.endedBefore = err == nil && !isOpen && t.flight().booked > 0
	}
}

// loseShardFiles removes about half of the shard files in a data directory.
func (w *world) loseShardFiles(dir string, r *rand.Rand) {
	files, err := filepath.Glob(filepath.Join(dir, "shards", "*.db"))
	w.must(err)
	for _, i := range r.Perm(len(files))[:(len(files)+1)/2] {
		w.must(os.Remove(files[i]))
	}
}

// flight returns the only flight of a tree from drawForRecovery.
func (t *tour) flight() *booking {
	all := t.root.allBookings()
	return all[len(all)-1]
}

// recoveryAction returns the subcommand and the flags that a saga of such a tree needs, or "".
func (s *sagas) recoveryAction(t *tour, listed listedSaga, open []listedSaga) string {
	hasOpenAncestor := slices.ContainsFunc(t.root.tree(), func(other *tour) bool {
		return other != t && slices.Contains(other.tree(), t) && slices.ContainsFunc(open, func(l listedSaga) bool { return l.Label == other.cause })
	})
	switch {
	case listed.State == "held" && !hasOpenAncestor:
		return s.releaseByTheBooks(t)
	case listed.Problem == "undo_rejected", listed.Problem == "unknown_outcome":
		return s.recoveryVerdict(t, listed)
	case listed.Problem == "lane_parked": // the lane needs corrections by hand
		s.mu.Lock()
		defer s.mu.Unlock()
		t.root.endedBefore = false
		return "abandon"
	}
	return ""
}

func (s *sagas) releaseByTheBooks(t *tour) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.root.released = s.w.restores()
	t.root.touchedAt = time.Now()
	if t != t.root {
		s.w.count(orphanReleased)
	}
	if t.flight().undone > 0 {
		return "undo"
	}
	return "continue"
}

// recoveryVerdict settles a call. By the books, each has taken effect, but one that was held back is sent if its
// destination has lost it.
func (s *sagas) recoveryVerdict(t *tour, listed listedSaga) string {
	var shown explain.Saga
	out := s.w.writ("sagas", "show", "--json", "--tenant", t.Tenant, "--entity", t.Kind+"/"+t.ID, "--saga", listed.Saga)
	if json.Unmarshal([]byte(out.stdout), &shown) != nil {
		return "" // the next repair tries again
	}
	b := t.bookings()[0]
	if strings.Contains(shown.Advice, "which sends the request") {
		s.w.count(requestHeldBack)
		desk, _, err := get(s.w, tourKind, t.Tenant, b.child.ID)
		if err != nil {
			return ""
		}
		if desk.GetRequested()[b.child.cause] == 0 {
			return "settle --failed"
		}
	}
	if shown.Failure != "" && slices.ContainsFunc(shown.Steps, func(step explain.SagaStep) bool { return len(step.Requests) > 0 && step.Requests[0].State == "done" }) {
		return "settle --happened" // an undo needs no reply
	}
	return fmt.Sprintf(`settle --happened --reply {"cause":%q}`, b.name)
}

// checkRecovered compares a saga of such a tree with the books.
func (s *sagas) checkRecovered(t *tour) {
	flight := t.flight()
	rejects := t.root.steps[len(t.root.steps)-1].action == "reject"
	wrongEnd := t == t.root && t.begun > 0 && (t.finished == 0) != rejects
	if t.begun > 1 || wrongEnd || flight.booked != 1 || (flight.undone == 1) != rejects {
		s.w.report(violated("a recovered saga agrees with the books", "%v of %v has begun %d times and finished %d times, with %+v", t, t.root, t.begun, t.finished, *flight.entry))
	}
}
