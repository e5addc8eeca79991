package entitytest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
)

// Started is a command that is committed, and whose reply may still be pending.
type Started[R proto.Message] struct {
	tb   testing.TB
	what string
	call func(noWait bool) (R, error)
}

// Start sends a command with a new key, and returns as soon as the command has deferred its reply or has an
// outcome. The test can then send the message that completes the reply, or advance the clock to the reply's
// deadline. [Call] and [Rejected] also work for such a command: they wait for its reply.
func Start[S, C, R proto.Message](tb testing.TB, c *client.Client, declared entity.Command[S, C, R], id string, command C) *Started[R] {
	tb.Helper()
	key, issued := client.NewKey(), time.Now()
	s := &Started[R]{tb: tb, what: fmt.Sprintf("%s to %s %q", proto.MessageName(command), declared.Kind(), id), call: func(noWait bool) (R, error) {
		reply, _, err := client.Call(tb.Context(), c, declared, id, key, command, client.SubmitOptions{IssuedAt: issued, NoWait: noWait})
		return reply, err
	}}
	s.Pending()
	return s
}

// Pending retries the command without waiting, and reports whether its reply is still pending.
func (s *Started[R]) Pending() bool {
	s.tb.Helper()
	for {
		_, err := s.call(true)
		switch e, failed := errors.AsType[*client.Error](err); {
		case !failed:
			return false
		case e.Reason != client.ReasonInFlight:
			s.tb.Fatalf("%s: %v", s.what, err)
		case e.Details[entity.PendingUntil] != "":
			return true
		default: // an earlier attempt is being committed
			time.Sleep(e.RetryAfter)
		}
	}
}

// Reply waits for the outcome, for up to a minute, and fails the test unless it is a reply.
func (s *Started[R]) Reply() R {
	s.tb.Helper()
	reply, err := s.call(false)
	if err != nil {
		s.tb.Fatalf("%s: %v", s.what, err)
	}
	return reply
}

// Rejected waits for the outcome, for up to a minute, and fails the test unless it is a rejection
// for this reason.
func (s *Started[R]) Rejected(reason string) client.RejectedError {
	s.tb.Helper()
	reply, err := s.call(false)
	rejected, ok := errors.AsType[*client.RejectedError](err)
	if !ok || rejected.Reason != reason {
		s.tb.Fatalf("%s: reply {%v}, error %v; want the rejection %s", s.what, reply, err, reason)
	}
	return *rejected
}
