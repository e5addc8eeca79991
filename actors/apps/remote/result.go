package remote

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/model"
	"writ/base/textutil"
	"writ/base/workerproto"
)

// These constants limit what a worker's handler may log for one message: the number of lines, the attributes
// per line, and the bytes per text. Longer texts are truncated.
const maxLogLines, maxLogAttrs, maxLogText = 100, 32, 4 << 10

// apply validates a worker's successful result, and applies the changes in it to the entity's state and the
// handler's context. The runtime then checks those changes like those of a compiled handler.
func (h *call) apply(r *workerproto.Result) (reply proto.Message, err error) {
	if r.State != nil {
		state, err := h.payload(h.state.desc, *r.State)
		if err != nil {
			return nil, fmt.Errorf("its state: %w", err)
		}
		*h.state = *state
	}
	if reply, err = h.reply(r); err != nil {
		return nil, fmt.Errorf("its reply: %w", err)
	}
	if r.Delete {
		h.c.Delete()
	}
	h.log(r.Logs)
	return reply, cmp.Or(each(r.Events, h.emit), each(r.Timers, h.changeTimer), each(r.Entries, h.changeEntry),
		each(r.Journal, h.changeJournal), each(r.Completions, h.complete), each(r.Signals, h.signal), h.continueSaga(r))
}

func each[T any](list []T, apply func(T) error) error {
	for _, one := range list {
		if err := apply(one); err != nil {
			return err
		}
	}
	return nil
}

// reply decodes the reply in a worker's result. If the worker has asked to reply later, it also registers a
// deferred reply.
func (h *call) reply(r *workerproto.Result) (reply proto.Message, err error) {
	replies := h.role == Command || h.role == Query
	if replies && (r.Reply != nil || r.ReplyLater == nil) {
		if reply, err = h.replyTo(proto.MessageName(h.message), r.Reply); err != nil {
			return nil, err
		}
	}
	if r.ReplyLater != nil {
		deferral := model.ReplyChange{Within: duration(*r.ReplyLater)}
		if replies {
			deferral.Command, deferral.Reply = h.message, reply
		}
		h.c.AddReply(deferral)
	}
	return reply, nil
}

// replyTo decodes a worker's reply to a command or query of the given type. The span locates the reply's
// bytes in the worker's frame, and is nil for an empty reply.
func (h *call) replyTo(request protoreflect.FullName, span *workerproto.Span) (proto.Message, error) {
	of := h.kind.Replies[request]
	if of == nil {
		return nil, fmt.Errorf("the manifest has no reply type for %s", request)
	}
	return h.payload(of, *cmp.Or(span, &workerproto.Span{}))
}

// bytes returns the part of the worker's frame that s refers to, without copying it.
func (h *call) bytes(s workerproto.Span) ([]byte, error) {
	data, err := h.frame.Bytes(s)
	if err == nil && h.frame.used.Add(int64(len(data))) > int64(len(h.frame.Data)) {
		return nil, errors.New("the spans of the worker's frame overlap")
	}
	return data, err
}

// payload validates a message in the worker's frame, and returns a copy of it. It copies because a slice of
// the frame would keep the whole frame in memory.
func (h *call) payload(of protoreflect.MessageDescriptor, s workerproto.Span) (*encoded, error) {
	data, err := h.bytes(s)
	var known []byte
	if of == h.state.desc {
		known = h.state.data
	}
	if err == nil {
		err = validate(of, data, known)
	}
	if err != nil {
		return nil, err
	}
	return &encoded{desc: of, data: bytes.Clone(data)}, nil
}

// typed is like call.payload, but looks up the message's type by the name that the worker has sent with it.
func (h *call) typed(m workerproto.Message) (*encoded, error) {
	of, err := h.kind.Types.FindMessageByName(protoreflect.FullName(m.Type))
	if err != nil {
		return nil, fmt.Errorf("the manifest of app %s has no message %.256q", h.kind.App, m.Type)
	}
	return h.payload(of.Descriptor(), m.Data)
}

// event is like call.addressed, for a message that no saga sends. An answer to it would contain it.
func (h *call) event(to workerproto.Address, m workerproto.Message) (*encoded, error) {
	event, err := h.addressed(to, m)
	if err != nil || len(event.data) <= model.MaxAnsweredRequest {
		return event, err
	}
	if sink := h.kind.sink(to.Kind, event.desc.FullName()); sink != nil && sink.Answered {
		return nil, model.OverLimit("request to sink "+sink.Name, "of a request that is answered", len(event.data), model.MaxAnsweredRequest)
	}
	return event, nil
}

// addressed validates a message and its destination.
func (h *call) addressed(to workerproto.Address, m workerproto.Message) (*encoded, error) {
	event, err := h.typed(m)
	if err != nil {
		return nil, err
	}
	switch sink := h.kind.sink(to.Kind, event.desc.FullName()); {
	case strings.HasPrefix(to.Kind, "writ."):
		return nil, fmt.Errorf("it emitted %s to %.64q, which is a part of Writ", m.Type, to.Kind)
	case sink == nil && !slices.Contains(h.kind.Emits, to.Kind) && !slices.Contains(h.kind.Emits, "*"):
		return nil, fmt.Errorf("it emitted %s to %.64q, which the manifest of app %s does not declare", m.Type, to.Kind, h.kind.App)
	}
	return event, nil
}

func (h *call) emit(e workerproto.Emission) error {
	event, err := h.event(e.To, e.Message)
	if err != nil {
		return err
	}
	emitted := h.c.Emit(model.To(e.To.Kind, e.To.ID), event)
	emitted.Deadline, emitted.NewChain = instant(e.Deadline), e.NewChain
	if e.Key != nil { // even if it is empty, which the runtime refuses
		emitted.Key, emitted.Keyed = *e.Key, true
	}
	return nil
}

func (h *call) changeTimer(change workerproto.TimerChange) (err error) {
	in := change.Set
	if in == nil {
		h.c.MoveTimer(change.Name, instant(change.MoveTo)) // the zero time cancels it
		return nil
	}
	catchUp := slices.Index(workerproto.CatchUps(), cmp.Or(in.CatchUp, "once"))
	if catchUp < 0 {
		return fmt.Errorf("timer %.200q: catch_up must be once, skip or all", change.Name)
	}
	timer := model.Timer{
		At: instant(in.At), After: duration(in.After), To: model.To(in.To.Kind, in.To.ID), Every: duration(in.Every), Cron: in.Cron,
		Months: in.Months, Anchor: instant(in.Anchor), Zone: in.Zone, CatchUp: model.CatchUp(catchUp),
	}
	if in.Command != nil {
		timer.Command, err = h.typed(*in.Command)
	}
	if in.Event != nil && err == nil {
		timer.Event, err = h.event(in.To, *in.Event)
	}
	if err != nil {
		return fmt.Errorf("timer %.200q: %w", change.Name, err)
	}
	h.c.SetTimer(change.Name, timer)
	return nil
}

func instant(microseconds *int64) time.Time {
	if microseconds == nil {
		return time.Time{}
	}
	return time.UnixMicro(*microseconds).UTC()
}

func duration(microseconds int64) time.Duration {
	const limit = math.MaxInt64 / 1000
	return time.Duration(min(max(microseconds, -limit), limit)) * time.Microsecond
}

func (h *call) changeEntry(e workerproto.Entry) error {
	key, err := h.bytes(e.Key)
	if err := cmp.Or(err, checkTable(e.Table)); err != nil {
		return err
	}
	entry := &model.Entry{Key: e.Table + "\x00" + string(key)}
	switch declared, ok := h.kind.Tables[e.Table]; {
	case len(key) > maxTableKey && e.Value == nil:
		return nil // there is no such entry
	case len(key) > maxTableKey:
		return model.OverLimit("key in table "+e.Table, "of a table's key", len(key), maxTableKey)
	case e.Value == nil:
	case ok && string(declared) != e.Value.Type:
		return fmt.Errorf("table %s holds a %s, not a %.256s", e.Table, declared, e.Value.Type)
	default:
		value, err := h.typed(*e.Value)
		if err != nil {
			return fmt.Errorf("table %s: %w", e.Table, err)
		}
		entry.Type, entry.Data = e.Value.Type, value.data
	}
	h.c.SetEntry(entry)
	return nil
}

func (h *call) changeJournal(j workerproto.JournalChange) error {
	change := model.JournalChange{Kind: h.kind.Name, Journal: j.Journal}
	if declared, ok := h.kind.Journals[j.Journal]; !ok || j.Event != nil && j.Event.Type != string(declared) {
		return fmt.Errorf("the manifest declares no journal %.64q with events of that type", j.Journal)
	}
	if j.Event != nil {
		event, err := h.typed(*j.Event)
		if err != nil {
			return fmt.Errorf("journal %s: %w", j.Journal, err)
		}
		change.Type, change.Data = j.Event.Type, event.data
	}
	h.c.AddJournal(change)
	return nil
}

// complete gives a pending (deferred) reply the result that the worker has chosen. It looks up done.Name
// among the entity's pending replies, and takes the reply's message type from the stored command. A worker
// therefore cannot choose that type, or pass off an ordinary timer as a pending reply.
func (h *call) complete(done workerproto.Completion) error {
	if slices.ContainsFunc(h.c.Replies(), func(r model.ReplyChange) bool { return r.Name == done.Name && r.Name != "" }) {
		return nil // only the first completion counts
	}
	pending, err := h.findPending(done.Name)
	if err != nil {
		return err
	}
	change := model.ReplyChange{Name: done.Name}
	if done.Reject != nil {
		change.Rejection = rejection(done.Reject)
	} else if change.Reply, err = h.replyTo(protoreflect.FullName(pending.Type), done.Reply); err != nil {
		return fmt.Errorf("its reply to a deferred %s: %w", pending.Type, err)
	}
	h.c.AddReply(change)
	return nil
}

func (h *call) findPending(name string) (model.StoredReply, error) {
	named := func(r model.StoredReply) bool { return r.Name == name }
	for _, all := range []bool{false, true} {
		if stored := h.c.StoredReplies(); stored != nil && !slices.ContainsFunc(h.found, named) {
			var err error
			if h.found, err = stored.Find(all); err != nil {
				return model.StoredReply{}, err
			}
		}
	}
	if i := slices.IndexFunc(h.found, named); i >= 0 {
		return h.found[i], nil
	}
	return model.StoredReply{}, fmt.Errorf("it completed the reply %.64q, which is not pending", name)
}

func (h *call) log(lines []workerproto.LogLine) {
	for _, line := range lines[:min(len(lines), maxLogLines)] {
		var level slog.Level
		_ = level.UnmarshalText([]byte(line.Level)) // an unknown level stays info
		var attrs []slog.Attr
		for _, name := range slices.Sorted(maps.Keys(line.Attrs))[:min(len(line.Attrs), maxLogAttrs)] {
			attrs = append(attrs, slog.String(textutil.Truncate(name, maxLogText), textutil.Truncate(line.Attrs[name], maxLogText)))
		}
		h.c.Log().LogAttrs(context.Background(), level, textutil.Truncate(line.Message, maxLogText), attrs...)
	}
}
