package source

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/entity"
	"writ/base/model"
	sourcev1 "writ/proto/writ/source/v1"
)

// An intake holds the unfinished webhooks of a sender that does not retry, while its leader attempts them. They are no
// problems, because a running saga is a normal wait. Each has a timer that lists it if nothing finishes it.
const (
	// These tables are keyed by the webhook's identity.
	heldTable       entity.Table[*sourcev1.Problem] = "held"
	heldRecordTable entity.Table[*sourcev1.Record]  = "held-records"

	// A webhook that would exceed one of these limits is listed at once.
	maxHeld      = 1000
	maxHeldBytes = 64 << 20

	// holdTime is how long a webhook is held after it has arrived, or was last seen running. Every kind's window
	// is longer, because it covers twice the tolerance of a signature.
	holdTime = 5 * time.Minute
)

// A held webhook is stored as a Problem, and listed by a Report. These functions name what their fields then mean.

// requestHasEnded reports whether a webhook was stored at the end of its request. Otherwise that may still be running.
func requestHasEnded(webhook *sourcev1.Problem) bool { return webhook.GetRetries() > 0 }

func markRequestEnded(webhook *sourcev1.Problem) { webhook.Retries = 1 }

// onlyUpdates reports whether a Hold must not store its webhook again if that has been released meanwhile.
func onlyUpdates(h *sourcev1.Hold) bool { return h.GetWebhook().GetAt() != nil }

// outcomeUnfinished is the outcome with which a Report lists a webhook that has not been finished.
const outcomeUnfinished = sourcev1.Report_UNREADABLE

func heldTimer(identity []byte) string { return fmt.Sprintf("list webhook %x", identity) }

// hold stores an unfinished webhook, or updates it after an attempt.
func (in *intake) hold(h *sourcev1.Hold) error {
	in.configure(h.GetRetention())
	latest := h.GetWebhook()
	key := string(latest.GetIdentity())
	held, found := heldTable.Get(in.c, key)
	switch {
	case found:
	case onlyUpdates(h), in.seenKey(latest.GetIdentity()) != nil: // it has been finished or listed meanwhile
		return nil
	default:
		at, fits := in.placeFor(proto.Size(latest))
		if latest.GetOriginal() == nil || !fits {
			in.addOrUpdate(in.find(latest.GetIdentity()), latest)
			return nil
		}
		held = proto.CloneOf(latest)
		held.At, held.UpdatedAt = at, in.now()
		held.Size = uint64(proto.Size(latest))
		held.Original = nil
		heldRecordTable.Put(in.c, key, latest.GetOriginal())
	}
	held.Reason = latest.GetReason()
	if requestHasEnded(latest) {
		markRequestEnded(held)
	}
	if latest.OutcomeUnknown != nil {
		held.OutcomeUnknown = latest.OutcomeUnknown
	}
	if h.GetRunning() {
		held.UpdatedAt = in.now()
	}
	heldTable.Put(in.c, key, held)
	in.c.SetTimer(heldTimer(held.GetIdentity()), model.Timer{At: held.GetUpdatedAt().AsTime().Add(holdTime), Command: listing(in.GetRetention(), held)})
	return nil
}

// placeFor returns the time of a new held webhook, and whether the limits admit it. That time follows those of all others
// even if the clock does not, because it orders them.
func (in *intake) placeFor(size int) (_ *timestamppb.Timestamp, fits bool) {
	at, count, bytes := in.c.Time(), 1, uint64(size)
	for _, held := range heldTable.Range(in.c, "", "") {
		count++
		bytes += held.GetSize()
		if earlier := held.GetAt().AsTime(); !at.After(earlier) {
			at = earlier.Add(time.Nanosecond)
		}
	}
	return timestamppb.New(at), count <= maxHeld && bytes <= maxHeldBytes
}

// listing returns the command that lists an unfinished webhook as a problem.
func listing(retention *sourcev1.Retention, webhook *sourcev1.Problem) *sourcev1.Report {
	return &sourcev1.Report{
		Retention: retention, Outcome: outcomeUnfinished, Identity: webhook.GetIdentity(),
		Problem: &sourcev1.Problem{
			Record: webhook.GetRecord(), Reason: webhook.GetReason(), Content: webhook.GetContent(), OutcomeUnknown: webhook.OutcomeUnknown,
			Original: webhook.GetOriginal(), Identity: webhook.GetIdentity(),
		},
	}
}

// release removes the held webhook that a report is about, and reports whether there was one. If the report lists the
// webhook, its problem gets the record, and the doubt of an earlier attempt.
func (in *intake) release(r *sourcev1.Report) bool {
	key := string(r.GetIdentity())
	if key == "" {
		return false
	}
	held, found := heldTable.Get(in.c, key)
	if !found {
		return false
	}
	if p := r.GetProblem(); r.GetOutcome() == outcomeUnfinished {
		if p.GetOriginal() == nil {
			p.Original, _ = heldRecordTable.Get(in.c, key)
		}
		if p.OutcomeUnknown == nil {
			p.OutcomeUnknown = held.OutcomeUnknown
		}
	}
	heldTable.Delete(in.c, key)
	heldRecordTable.Delete(in.c, key)
	in.c.CancelTimer(heldTimer(r.GetIdentity()))
	return true
}

func listHeld(c *entity.Context, _ *sourcev1.Intake, q *sourcev1.ListHeld) (*sourcev1.Problems, error) {
	res := &sourcev1.Problems{}
	if key := string(q.GetIdentity()); key != "" {
		if p, ok := heldTable.Get(c, key); ok {
			p.Original, _ = heldRecordTable.Get(c, key)
			res.Problems = append(res.Problems, p)
		}
		return res, nil
	}
	for _, p := range heldTable.Range(c, "", "") {
		res.Problems = append(res.Problems, &sourcev1.Problem{Identity: p.GetIdentity(), At: p.GetAt(), Retries: p.GetRetries()})
	}
	return res, nil
}
