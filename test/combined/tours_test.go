package combined

import (
	"fmt"
	"slices"
	"time"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/combined/v1"
)

// This file generates the sagas that sagas_test.go runs.

const (
	maxTourSteps = 4
	// maxTourDepth is the number of generations below a tour that a client has ordered.
	maxTourDepth = 2
)

// tour is one saga. A client sends its request only if it is the root of its tree.
type tour struct {
	*request
	root  *tour
	steps []tourStep
	// deadline is set if the saga has one. A child can also rely on that of its root.
	deadline bool
	// These are its entity's counts at the last check.
	begun, finished, undone int64

	// The remaining fields are used only in a root. restores is the number of restores before it began, and released
	// that before an operator last released it.
	restores, released int
	touchedAt          time.Time
	// endedBefore is set if the tree is from drawForRecovery, and has ended before that recovery.
	endedBefore bool
}

type tourStep struct {
	action   string // "book", "sleep", "wait", "reject" or "hang", which is a wait without a timeout
	bookings []*booking
	// recovers is set if a refusal runs a recovery step, which passes it on.
	recovers bool
}

// undoStyle says how a request is undone.
type undoStyle int

const (
	undoable undoStyle = iota
	irreversible
	harmless
	// query only asks a hotel.
	query
	// byReference is an undo that is safe without an answer, because the airline then refuses the booking.
	byReference
	// byParent is for a child with one flight, which its parent refunds under another key than the child would.
	byParent
)

// booking is one request of a tour: for a room at a hotel, for a child, or otherwise for a flight.
type booking struct {
	*entry
	name, hotel string
	child       *tour
	key         string // the named key of a flight, or ""
	style       undoStyle
	// giveUp applies only to a harmless request with a timeout.
	timeout, giveUp bool
	// fate is "", "refused", "slow", "lost", "down", "mute" or "sticky". With "down", the airline books, and answers
	// only after the deadline. With "mute", it never answers. A sticky undo is rejected until an operator retries it.
	fate string
}

// entry is what the books of the airline or a hotel say. Bookings with the same named key share one.
type entry struct {
	holders        []*tour
	booked, undone int64
	// cancelled means that the airline has got an undo by reference.
	cancelled bool
	askedAt   time.Time
}

func (b *booking) refuses(undo bool) bool {
	if undo {
		return b.fate == "sticky"
	}
	return b.fate == "refused" || b.cancelled
}

// newTour returns a tour without steps. The root is nil for a tour that a client orders.
func (s *sagas) newTour(root *tour, id string) *tour {
	cause := s.w.newCause("tour")
	t := &tour{
		request: newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(tourKind), ID: id}, cause, &v1.Request{Cause: cause}),
		root:    root, restores: s.w.restores(), released: s.w.restores(),
	}
	if root == nil {
		t.root, t.deadline = t, true
	}
	s.tours = append(s.tours, t)
	return t
}

// add names a booking of a tour, and gives it an entry unless it has one.
func (s *sagas) add(t *tour, b booking) *booking {
	if b.entry == nil {
		b.entry = &entry{}
	}
	b.name, b.holders = fmt.Sprint(t.cause, "-", len(s.bookings)), append(b.holders, t)
	s.bookings[b.name] = &b
	return &b
}

// draw generates a tree of tours.
func (s *sagas) draw(u *user) *tour {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drawTour(u, nil, 0, u.IntN(2) == 0)
}

// drawID returns the id of a tour or a hotel. They are new after a restore, because a forced recovery can leave lanes
// parked.
func (s *sagas) drawID(u *user) string { return fmt.Sprint(s.w.restores(), "-", u.IntN(2)) }

// drawTour generates a tour and its descendants. If it is final, its last request is irreversible.
func (s *sagas) drawTour(u *user, root *tour, depth int, final bool) *tour {
	t := s.newTour(root, s.drawID(u))
	t.deadline = t.deadline || u.IntN(4) == 0
	for left := 1 + u.IntN(maxTourSteps-depth); left > 0; left-- {
		step, last := tourStep{action: "book", recovers: u.IntN(3) == 0}, final && left == 1
		if len(t.steps) > 0 && !last {
			step.action = pick(u.Rand, "book", "book", "book", "book", "sleep", "wait", "hang", "reject")
		}
		for more := step.action == "book"; more; more = !last && u.IntN(3+depth) == 0 {
			step.bookings = append(step.bookings, s.drawBooking(u, t, depth, last))
		}
		t.steps = append(t.steps, step)
	}
	return t
}

func (s *sagas) drawBooking(u *user, t *tour, depth int, last bool) *booking {
	b := s.add(t, booking{fate: pick(u.Rand, "", "", "", "", "", "", "", "refused", "slow", "lost", "sticky", "down")})
	b.timeout = u.IntN(4) == 0
	b.giveUp = u.IntN(2) == 0
	if last {
		b.style = irreversible
	}
	switch what := pick(u.Rand, "flight", "flight", "named", "named", "room", "room", "child", "child", "child", "quote", "reference", "query", "agent"); {
	case what == "child" && depth < maxTourDepth:
		b.child = s.drawTour(u, t.root, depth+1, last)
		b.style = pick(u.Rand, b.style, undoable) // a final child then makes its parent irreversible
	case what == "room":
		b.hotel = s.drawID(u)
	case last:
	case what == "named":
		b.key = "fare/" + b.name
	case what == "agent":
		b.style, b.child = byParent, s.newAgent(u, t, b.fate)
	case what == "query":
		b.style, b.hotel = query, s.drawID(u)
	case what == "quote":
		b.style, b.fate = harmless, pick(u.Rand, b.fate, "mute")
	case what == "reference":
		b.style, b.fate = byReference, pick(u.Rand, b.fate, "mute")
	}
	return b
}

// newAgent returns a child that books one flight, and then sleeps.
func (s *sagas) newAgent(u *user, parent *tour, fate string) *tour {
	t := s.newTour(parent.root, s.drawID(u))
	t.steps = []tourStep{{action: "book", bookings: []*booking{s.add(t, booking{fate: fate})}}, {action: "sleep"}}
	return t
}

// drawForRestore returns trees that stay open for a while: some generated ones, and one for each way in which a parent
// can end after its child.
func (s *sagas) drawForRestore(u *user) (roots []*tour) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, style := range []undoStyle{undoable, byParent} {
		for _, last := range []string{"book", "reject"} {
			t := s.newTour(nil, s.drawID(u))
			child := s.add(t, booking{style: style, child: s.newAgent(u, t, "")})
			t.steps = []tourStep{{action: "book", bookings: []*booking{child}}, {action: last}}
			if last == "book" {
				t.steps[1].bookings = []*booking{s.add(t, booking{})}
			}
			roots = append(roots, t, s.drawTour(u, nil, 0, u.IntN(2) == 0))
		}
	}
	return roots
}

// repeat returns a second order for the same tree, with the same named keys. Nothing goes wrong in it, so it finishes
// unless a key is refused, and needs no deadline.
func (s *sagas) repeat(u *user, first *tour) *tour {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.copyTour(nil, first)
	t.deadline = u.IntN(2) == 0
	return t
}

func (s *sagas) copyTour(root, first *tour) *tour {
	t := s.newTour(root, first.ID)
	for _, step := range first.steps {
		var copies []*booking
		for _, b := range step.bookings {
			again := booking{hotel: b.hotel, key: b.key, style: b.style}
			if b.key != "" {
				again.entry = b.entry
			} else if b.child != nil {
				again.child = s.copyTour(t.root, b.child)
			}
			copies = append(copies, s.add(t, again))
		}
		if copies != nil {
			t.steps = append(t.steps, tourStep{action: "book", bookings: copies, recovers: step.recovers})
		}
	}
	return t
}

func (t *tour) bookings() (all []*booking) {
	for _, step := range t.steps {
		all = append(all, step.bookings...)
	}
	return all
}

// tree returns a tour and its descendants.
func (t *tour) tree() []*tour {
	all := []*tour{t}
	for _, b := range t.bookings() {
		if b.child != nil {
			all = append(all, b.child.tree()...)
		}
	}
	return all
}

// allBookings returns the bookings of a tour and its descendants.
func (t *tour) allBookings() (all []*booking) {
	for _, member := range t.tree() {
		all = append(all, member.bookings()...)
	}
	return all
}

func (t *tour) refundedByParent() bool {
	return slices.ContainsFunc(t.root.allBookings(), func(b *booking) bool { return b.child == t && b.style == byParent })
}

func (s *sagas) tour(cause string) *tour {
	return s.tours[slices.IndexFunc(s.tours, func(t *tour) bool { return t.cause == cause })]
}
