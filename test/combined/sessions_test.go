package combined

import (
	"slices"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/check"
)

const (
	sessionKind entity.Name[*v1.Session] = "session"

	minSessionWindow = 10 * time.Second
	reminderDelay    = 2 * time.Second
)

// sessions are short-lived entities with a timer. They are deleted or expire, are purged, and their
// ids are used again.
type sessions struct {
	defaults
	window     option[time.Duration]
	expireIdle option[time.Duration]
	purge      option[bool]
	owners     [6]sessionOwner
}

// sessionOwner is the only client of one session at a time.
type sessionOwner struct {
	ref  entity.Ref
	last *request // the latest command that was executed, or nil
}

func newSessions() *sessions {
	return &sessions{
		window:     option[time.Duration]{name: "session window", values: []time.Duration{minSessionWindow, time.Minute, 10 * time.Minute}},
		expireIdle: option[time.Duration]{name: "ExpireIdle", values: []time.Duration{30 * time.Second, 0, time.Hour}},
		purge:      option[bool]{name: "PurgeDeleted", values: []bool{true, false}},
	}
}

func (s *sessions) options() []setting {
	return []setting{s.window.setting(), s.expireIdle.setting(), s.purge.setting()}
}

func (s *sessions) kinds(r release) []entity.Definer {
	options := []entity.KindOption{entity.Window(s.window.of(r))}
	if s.purge.of(r) {
		options = append(options, entity.PurgeDeleted())
	}
	if after := s.expireIdle.of(r); after > 0 {
		options = append(options, entity.ExpireIdle(after))
	}
	k := sessionKind.Kind(options...)
	entity.Handle(k, func(c *entity.Context, s *v1.Session, cmd *v1.Open) (*v1.Session, error) {
		s.Cause, s.Reminders = cmd.GetCause(), 0
		c.SetTimer("reminder", entity.Timer{After: reminderDelay, Command: &v1.Remind{}})
		c.Emit(accountKind.To("a1"), &v1.Visit{})
		return s, nil
	})
	entity.Handle(k, func(_ *entity.Context, s *v1.Session, _ *v1.Remind) (*v1.Session, error) {
		s.Reminders++
		return s, nil
	}, entity.Private())
	entity.Handle(k, func(c *entity.Context, s *v1.Session, _ *v1.Close) (*v1.Session, error) {
		c.Delete()
		return s, nil
	})
	return []entity.Definer{k}
}

func (s *sessions) clients(w *world) (clients []func(*user)) {
	for i := range s.owners {
		clients = append(clients, func(u *user) { s.use(w, u, &s.owners[i]) })
	}
	return clients
}

// use reads a session, and then opens it, closes it or leaves it idle.
func (s *sessions) use(w *world, u *user, o *sessionOwner) {
	if o.ref.ID == "" {
		*o = sessionOwner{ref: entity.Ref{Tenant: pick(u.Rand, tenants()...), Kind: string(sessionKind), ID: w.newCause("s")}}
	}
	began := time.Now()
	state, version, err := get(w, sessionKind, o.ref.Tenant, o.ref.ID)
	w.checkFinal("a read", err)
	if err != nil {
		return
	}
	s.checkState(w, o, state, began)
	cause := w.newCause("session")
	switch {
	case o.ref.ID == "":
	case state.GetCause() == "":
		s.send(w, o, newRequest(o.ref, cause, &v1.Open{Cause: cause}, minSessionWindow), version)
		u.wait(2 * reminderDelay)
	case state.GetReminders() == 0:
		u.wait(2 * reminderDelay)
	default:
		if u.IntN(3) > 0 {
			s.send(w, o, newRequest(o.ref, cause, &v1.Close{}, minSessionWindow), version)
		}
		u.wait(between(u.Rand, time.Second, time.Minute))
	}
}

// send sends a command on the condition that the session still has the version that was read.
func (*sessions) send(w *world, o *sessionOwner, q *request, version uint64) {
	q.ifVersion = &version
	w.submit(q, callTimeout)
	switch {
	case q.verdict == check.Executed:
		o.last = q
	case q.verdict == check.Unknown: // it may still arrive, so this id is no longer predictable
		o.ref.ID = ""
	case q.reason == client.ReasonVersionMismatch:
		_, again, err := get(w, sessionKind, q.Tenant, q.ID)
		if err == nil && again == version {
			w.report(violated("an entity has one version", "%v was refused, but reads before and after it give the version %d", q, version))
		}
	}
}

func (s *sessions) checkState(w *world, o *sessionOwner, state *v1.Session, readAt time.Time) {
	q := o.last
	if q == nil || w.lost(q) {
		return
	}
	open, _ := q.command.(*v1.Open)
	overdue := state.GetCause() != "" && state.GetReminders() == 0 && readAt.Sub(q.decidedAt) > callTimeout
	switch {
	case state.GetCause() == "" && open != nil:
		w.count("session/expired")
		if !w.outlived(s.expireIdle, q.issuedAt) {
			w.report(violated("no entity is deleted early", "%v is gone after %v", q, time.Since(q.issuedAt)))
		}
		o.last = nil
	case state.GetCause() != open.GetCause():
		w.report(violated("a read reflects the executed commands", "after %v, the state is {%v}", q, state))
	case state.GetReminders() > 1:
		w.report(violated("a timer fires once", "after %v, the state is {%v}", q, state))
	case overdue && w.healthySince(readAt.Add(-callTimeout)):
		timers, err := list[nodev1.TimerInfo](w, "timers", "list", "--tenant", q.Tenant, "--entity", q.Kind+"/"+q.ID)
		if !w.was(clockWrong|clockHeld, q.issuedAt, q.decidedAt) {
			w.report(violated("a timer fires", "%v after %v: %v %v", readAt.Sub(q.decidedAt), q, timers, err))
		} else if slices.ContainsFunc(timers, hidesWrongClock) {
			w.report(violated("whatever is stuck is listed with its true reason", "after %v: %v", q, timers))
		}
		o.ref.ID = ""
	}
}

// hidesWrongClock reports whether a reminder was set by a clock that was more than a minute ahead, and is not
// listed as such.
func hidesWrongClock(t *nodev1.TimerInfo) bool {
	return t.GetProblem() != "ahead" && time.Until(time.Unix(0, t.GetTimer().GetDue())) > time.Minute+reminderDelay+clockTolerance
}

func (s *sessions) check(w *world) error {
	for i := range s.owners {
		if o := &s.owners[i]; o.ref.ID != "" {
			began := time.Now()
			state, _, err := get(w, sessionKind, o.ref.Tenant, o.ref.ID)
			if err != nil {
				return err
			}
			s.checkState(w, o, state, began)
		}
	}
	return nil
}
