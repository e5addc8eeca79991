package testruntime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/model"
)

type selection struct{ Prefix, Index, Value, Start, End string }

// callError describes the error that a client would get. Class is "rejected", "not_executed" or "unknown".
type callError struct {
	Class    string            `json:"class"`
	Reason   string            `json:"reason"`
	Detail   string            `json:"detail"`
	Metadata map[string]string `json:"metadata,omitempty"`
}

func (s *session) handle(t *testing.T, w *entitytest.World, req, done *frame) error {
	t.Helper()
	message, err := req.packed()
	if err != nil {
		return err
	}
	switch string(req.Type) {
	case "call":
		return s.submit(t, w, req, message, done)
	case "read":
		state, err := w.Client().Read(t.Context(), req.Kind, req.ID, client.ReadOptions{Query: message})
		if err != nil {
			return err
		}
		return done.setMessage(state.State)
	case "ids":
		sel := *cmp.Or(req.Select, &selection{})
		options := client.ListOptions{Prefix: sel.Prefix, Index: sel.Index, Value: sel.Value, From: sel.Start, To: sel.End}
		options.AnyValue = sel.Index != "" && sel.Value+sel.Start+sel.End == ""
		for e, err := range client.List(t.Context(), w.Client(), entity.Name[proto.Message](req.Kind), options) {
			if err != nil {
				return err
			}
			done.IDs = append(done.IDs, e.ID)
		}
	case "journal":
		return readJournal(t.Context(), w, req, done)
	case "sent":
		return listSent(w, req, done)
	case "emit":
		return s.emit(w, req)
	case "webhook":
		return sendWebhook(w, req)
	case "http":
		return s.serveHTTP(t.Context(), w, req, done)
	case "deploy":
		return s.deploy(t, w, req)
	case "answer":
		s.playReceiver(t, w, req)
	case "hold":
		s.releases[req.Key] = w.Hold(req.Kind)
	case "release":
		if release := s.releases[req.Key]; release != nil {
			release()
		}
	case "finish_sagas":
		w.FinishSagas()
	case "advance":
		w.Advance(time.Duration(req.Micros) * time.Microsecond)
	case "outage":
		w.Outage(time.Duration(req.Micros) * time.Microsecond)
	default:
		return fmt.Errorf("this binary does not know the request %q: use the library of the same version", req.Type)
	}
	return nil
}

// submit sends a command. If the request says when the command was first sent, submit waits for a deferred reply for as
// long as that takes, or with NoWait not at all. Otherwise it gives up when a client would.
func (s *session) submit(t *testing.T, w *entitytest.World, req *frame, command proto.Message, done *frame) error {
	t.Helper()
	key, options := cmp.Or(req.Key, client.NewKey()), client.SubmitOptions{NoWait: req.NoWait}
	if req.Micros != 0 {
		options.IssuedAt = time.UnixMicro(req.Micros)
	}
	for began := time.Now(); ; {
		outcome, err := w.Client().Submit(t.Context(), req.Kind, req.ID, key, command, options)
		switch e, failed := errors.AsType[*client.Error](err); {
		case err == nil:
			return done.setMessage(outcome.Reply)
		case !failed || req.Micros == 0 || time.Since(began) > 2*model.MaxReplyDelay:
			return err
		case req.NoWait && e.Details[model.PendingUntil] != "":
			done.Pending = true
			return nil
		case req.NoWait && e.Reason == client.ReasonInFlight: // an earlier attempt is being committed
			time.Sleep(e.RetryAfter)
		case !e.Unknown || !errors.Is(err, context.DeadlineExceeded):
			return err
		case t.Failed(): // the fault explains why there is no reply
			t.FailNow()
		default:
			w.Quiesce()
		}
	}
}

// readJournal returns all entries of a journal.
func readJournal(ctx context.Context, w *entitytest.World, req, done *frame) error {
	journal := entity.NewJournal[proto.Message](entity.Name[proto.Message](req.Kind), req.Journal)
	for entry, err := range client.ReadJournal(ctx, w.Client(), journal, req.ID) {
		if err != nil {
			return err
		}
		added, err := done.addMessage(entry.Event)
		if err != nil {
			return err
		}
		done.Messages = append(done.Messages, added)
	}
	return nil
}

// listSent returns the events of one type that were emitted to a kind or a sink.
func listSent(w *entitytest.World, req, done *frame) error {
	for _, e := range entitytest.Emitted[proto.Message](w) {
		name := proto.MessageName(e.Message)
		if packed, ok := e.Message.(*anypb.Any); ok {
			name = packed.MessageName()
		}
		if e.To.Kind != req.Kind || string(name) != req.Request {
			continue
		}
		added, err := done.addMessage(e.Message)
		if err != nil {
			return err
		}
		done.Messages = append(done.Messages, added)
	}
	return nil
}

// emit delivers an event as if another entity had emitted it.
func (s *session) emit(w *entitytest.World, req *frame) error {
	event, err := s.deployed.decode(req.Kind, req)
	if err != nil {
		return err
	}
	w.Emit(entity.Address(req.Source), entity.Address{Kind: req.Kind, ID: req.ID}, event)
	w.Quiesce()
	return nil
}

// packed returns a frame's message without decoding it, or nil if there is none.
func (f *frame) packed() (proto.Message, error) {
	if f.Message == nil {
		return nil, nil
	}
	data, err := f.bytes(f.Message.Data)
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + f.Message.Type, Value: data}, err
}

func describe(err error) *callError {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*client.RejectedError](err); ok {
		return &callError{"rejected", e.Reason, e.Message, e.Details()}
	}
	if e, ok := errors.AsType[*model.Rejection](err); ok {
		return &callError{"rejected", e.Reason, e.Message, e.Details()}
	}
	e, ok := errors.AsType[*client.Error](err)
	if refusal, refused := errors.AsType[*model.Error](err); refused && !ok { // it has not passed through the client
		unknown := refusal.Reason == model.OutcomeUnknown || refusal.Reason == model.InFlight || refusal.Reason == model.Expired
		e, ok = &client.Error{Unknown: unknown, Reason: string(refusal.Reason), Message: refusal.Message, Details: refusal.Details}, true
	}
	switch {
	case !ok:
		return &callError{Class: "unknown", Detail: err.Error()}
	case e.Unknown:
		return &callError{"unknown", e.Reason, e.Message, e.Details}
	}
	return &callError{"not_executed", e.Reason, e.Message, e.Details}
}
