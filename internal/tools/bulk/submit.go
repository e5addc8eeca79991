package bulk

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/actors/client"
	"writ/base/commandjson"
	"writ/base/rpc"
)

// Submit sends one command. The outcome's Replayed field is set only if the command had been executed before
// Submit was called. It is not set if Submit executed the command, lost the answer and retried. If "issued"
// is the zero time, the current time is used.
func Submit(ctx context.Context, cl *client.Client, kind, id, key string, command *anypb.Any, issued time.Time) (*client.Outcome, error) {
	began := time.Now()
	own := func(attempts int, accepted time.Time) bool { return attempts > 1 && !accepted.Before(began) }
	out, err := cl.Submit(ctx, kind, id, key, command, client.SubmitOptions{IssuedAt: issuedOr(issued, began)})
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		r.Replayed = r.Replayed && !own(r.Attempts, r.AcceptedAt)
	}
	if err == nil {
		out.Replayed = out.Replayed && !own(out.Attempts, out.AcceptedAt)
	}
	return out, err
}

// issuedOr returns the time with which a single command is sent. A lookup of its key needs it too, because a restored
// cluster calls every unknown key without a time expired.
func issuedOr(issued, now time.Time) time.Time {
	if issued.IsZero() {
		return now
	}
	return issued
}

// KeyUsed reports whether a command that no current schema accepts may have been executed under an earlier one. Sending it
// then gives the first outcome.
func KeyUsed(ctx context.Context, cl *client.Client, kind, id, key string, command *anypb.Any, issued time.Time) (bool, error) {
	refused := func(err error) bool {
		e, ok := errors.AsType[*client.Error](err)
		return ok && slices.Contains([]string{client.ReasonInvalid, client.ReasonDenied, client.ReasonTooLarge}, e.Reason)
	}
	name, issued := string(command.MessageName()), issuedOr(issued, time.Now())
	switch res, err := cl.Outcome(ctx, kind, id, key, name, client.KeyOptions{IssuedAt: issued}); {
	case refused(err):
		return false, nil
	case err != nil || res.State == client.NeverSeen:
		return false, err
	}
	// Only the entity knows whether the schema has changed since. An unreadable payload asks that, and cannot be executed.
	never := client.SubmitOptions{IssuedAt: issued, IfVersion: new(rpc.UnreachableVersion), NoWait: true}
	_, err := cl.Submit(ctx, kind, id, key, stored.Unreadable(name), never)
	e, failed := errors.AsType[*client.Error](err)
	return !failed || e.Reason != client.ReasonInvalid, nil
}

// Warnings returns warnings about parts of a single command that are valid but probably unintended, such as
// invisible characters.
func Warnings(key string, fields *commandjson.Value) (warnings []string) {
	for _, t := range textsOf(fields, "", []fieldText{{"--key", key}}) {
		warnings = append(warnings, t.suspicious()...)
	}
	return warnings
}
