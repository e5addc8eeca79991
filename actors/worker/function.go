package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/actors/entity"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/textutil"
	"writ/base/workerproto"
)

// maxText limits the texts in a function's result, in bytes.
const maxText = 4096

// SinkCall describes one attempt to send a request to a sink function.
type SinkCall struct {
	// Key is the same in every attempt, also after a restore. Pass it to the external system as the idempotency key.
	Key string
	// Source is the entity that has emitted the request, and ID is the id to which it was emitted.
	Source entity.Ref
	ID     string
	// InDoubt is set if an earlier attempt may have taken effect, or may still be running.
	InDoubt bool
	// Traceparent is the W3C trace context of the request, or "".
	Traceparent string
	// Attempt is the number of this attempt, from 1. An earlier one may have reached no worker.
	Attempt int
	// Deadline is the request's deadline, or zero. A call in doubt is repeated after it too.
	Deadline time.Time
	// Unwanted is closed when nobody wants the result any more: the call was given up or repeated, or no node has taken it
	// over within 30 seconds of losing its own. The function may then stop by returning an error, which leaves the outcome
	// unknown. Its context goes on.
	Unwanted <-chan struct{} `json:"-"`
}

// SinkFunction is a function for [App.Functions]. Create it with [Function].
type SinkFunction manifest.SinkFunction

func (f SinkFunction) spec() manifest.SinkSpec { return manifest.SinkFunction(f).Spec() }

// Limit returns the function with a limit on the calls that each worker process runs at once. Further calls wait in Writ,
// where their timeout does not run. The limit must be positive, and is not part of the manifest.
func (f SinkFunction) Limit(calls int) SinkFunction {
	spec := f.spec()
	spec.Limit = &calls
	return SinkFunction(manifest.NewSinkFunction(spec))
}

// Function declares the function that handles the requests to a sink whose settings name the connector "worker".
// It runs in a goroutine of its own and may do I/O. Its context ends at the sink's timeout.
//
// The function returns a reply, or an error from [Reject], [NotYet] or [SendHTTP]. Any other error or a panic
// leaves the outcome unknown, and the call is repeated with the same key within the sink's "key_window".
func Function[S, Q, A proto.Message](sink entity.Sink[S, Q, A], fn func(context.Context, SinkCall, Q) (A, error)) SinkFunction {
	var none Q
	id := manifest.Function{Kind: sink.Kind(), Sink: sink.Name(), Request: string(proto.MessageName(none))}
	body := functionBody(func(ctx context.Context, call SinkCall, data []byte) ([]byte, error) {
		request := none.ProtoReflect().New().Interface().(Q)
		if err := proto.Unmarshal(data, request); err != nil {
			return nil, err
		}
		fieldtype.Normalize(request)
		reply, err := fn(ctx, call, request)
		if err != nil {
			return nil, err
		}
		encoded, err := fieldtype.Marshal(reply)
		if err != nil {
			return nil, &decisionError{err.Error(), workerproto.Result{Error: new(err.Error()), Unencodable: true}}
		}
		return encoded, nil
	})
	var reply A
	return SinkFunction(manifest.NewSinkFunction(manifest.SinkSpec{ID: id, Reply: reply.ProtoReflect().Type(), Run: body.run}))
}

// decisionError carries the result of a call that has no reply.
type decisionError struct {
	reason string
	result workerproto.Result
}

func (e *decisionError) Error() string { return e.reason }

// Reject returns the error with which a sink function declines a request. Return it only if no attempt with
// the call's key has taken effect.
func Reject(reason, message string) error {
	return &decisionError{reason, workerproto.Result{Reject: &workerproto.Rejection{Reason: cut(reason), Message: cut(message)}}}
}

// NotYet returns the error with which a sink function asks for a retry after a pause. Return it only if this
// attempt has had no effect, and the client sends each request once.
func NotYet(pause time.Duration, reason, message string) error {
	return &decisionError{reason, workerproto.Result{NotYet: &workerproto.NotYet{Pause: pause.Microseconds(), Reason: cut(reason), Message: cut(message)}}}
}

// panicked returns the result of user code that is panicking with the given value.
func panicked(value any) workerproto.Result {
	return workerproto.Result{Error: new(fmt.Sprint(value)), Stack: textutil.Truncate(string(debug.Stack()), 2*maxText)}
}

func cut(text string) string { return textutil.Truncate(text, maxText) }

// checkFunctions returns an error unless the app has exactly the functions that its manifest calls for.
func (a App) checkFunctions(line []byte) error {
	described, err := manifest.Parse(line)
	if err != nil {
		return err
	}
	missing := described.Functions
	for _, f := range a.Functions {
		id := f.spec().ID
		if limit := f.spec().Limit; limit != nil && *limit < 1 {
			return fmt.Errorf("the function of sink %s has the limit %d: give a positive number, or leave it out", id.Sink, *limit)
		}
		i := slices.Index(missing, id)
		if i < 0 {
			return fmt.Errorf(`sink %s has a function for %s that would never run: list it once, and give the sink settings such as {"worker": {"key_window": "24h"}}`, id.Sink, id.Request)
		}
		missing = slices.Delete(missing, i, i+1)
	}
	if len(missing) > 0 {
		return fmt.Errorf("sink %s of kind %q has no function for %s: add one to App.Functions", missing[0].Sink, missing[0].Kind, missing[0].Request)
	}
	return nil
}

// runCall runs the function that a frame calls, and returns its result and its reply.
func (w *worker) runCall(ctx context.Context, in *workerproto.Frame) (workerproto.Result, []byte) {
	result, reply := w.invoke(ctx, in)
	if result.Error != nil {
		level := slog.LevelError
		select {
		case <-workerproto.UnwantedNotice(ctx):
			level = slog.LevelInfo // it has probably stopped on purpose
		default:
		}
		w.cfg.Logger.LogAttrs(ctx, level, "a sink function failed", slog.String("sink", in.Call.Sink), slog.String("key", in.Call.Key), slog.String("error", *result.Error), slog.String("stack", result.Stack))
		result.Error = new(cut(*result.Error))
	}
	return result, reply
}

func (w *worker) invoke(ctx context.Context, in *workerproto.Frame) (workerproto.Result, []byte) {
	c := in.Call
	id := manifest.Function{Kind: c.Source.Kind, Sink: c.Sink, Request: c.Message.Type}
	i := slices.IndexFunc(w.functions, func(f SinkFunction) bool { return f.spec().ID == id })
	request, err := in.Bytes(c.Message.Data)
	if i < 0 || err != nil {
		return workerproto.Result{Error: new("the call does not match the manifest")}, nil
	}
	return w.functions[i].spec().Run(ctx, *c, request)
}

// functionBody is a sink function with an encoded request and reply.
type functionBody func(context.Context, SinkCall, []byte) ([]byte, error)

func (body functionBody) run(ctx context.Context, c workerproto.FunctionCall, request []byte) (result workerproto.Result, reply []byte) {
	defer func() {
		if p := recover(); p != nil {
			result = panicked(p)
		}
	}()
	// A worker that stops lets its calls finish, because interrupting them would leave their outcome unknown.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Duration(c.Timeout)*time.Microsecond)
	defer cancel()
	source := model.Ref{Tenant: c.Tenant, Kind: c.Source.Kind, ID: c.Source.ID}
	call := SinkCall{Key: c.Key, Source: source, ID: c.ID, InDoubt: c.InDoubt, Traceparent: c.Traceparent, Attempt: max(1, c.Attempt)}
	call.Unwanted = workerproto.UnwantedNotice(ctx)
	if c.Deadline != nil {
		call.Deadline = time.UnixMicro(*c.Deadline).UTC()
	}
	ctx, redirected := watchRedirects(ctx)
	reply, err := body(ctx, call, request)
	switch decision, decided := errors.AsType[*decisionError](err); {
	case decided && decision.result.NotYet != nil && redirected():
		return workerproto.Result{Error: new(decision.reason + " after a redirect, so the first request may have taken effect")}, nil
	case decided:
		return decision.result, nil
	case err != nil:
		return workerproto.Result{Error: new(err.Error())}, nil
	}
	if len(reply) >= workerproto.MaxReply {
		result.ReplySize = len(reply)
		reply = slices.Clone(reply[:workerproto.MaxReply]) // it may be kept
	}
	result.Reply = &workerproto.Span{0, uint32(len(reply))}
	return result, reply
}
