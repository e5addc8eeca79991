package relay

import (
	"bytes"
	"context"

	"writ/actors/internal/config"
	"writ/actors/sink"
	recordv1 "writ/proto/writ/record/v1"
)

// The event of a direct attempt is in the outbox while its entity makes the call. Only a later leadership may deliver it,
// because this one still commits the attempt's result. That leadership can have the same term, if the replica was suspended.

// Lead notes the beginning of a leadership. Call it before the leadership has any activation.
func (s *Sender) Lead(leadership config.Leadership) {
	s.began.Store(leadership, s.NewFence(leadership))
	context.AfterFunc(leadership.Context(), func() { s.began.Delete(leadership) })
}

// checkDirect returns a transient error if a leadership must not deliver an event, because of its direct attempt.
func (s *Sender) checkDirect(leadership config.Leadership, event *recordv1.Row) error {
	started := event.GetDirect().GetStarted()
	if started == nil {
		return nil
	}
	if began, ok := s.began.Load(leadership); ok && bytes.Compare(started, began.([]byte)) < 0 {
		return nil
	}
	return sink.ErrDirectAttempt()
}
