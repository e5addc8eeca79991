package worker

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/workerproto"
)

// encoder adds protobuf messages to a frame that the worker will send to a node, and keeps the first error.
type encoder struct {
	out *workerproto.Frame
	err error
}

func (e *encoder) span(m proto.Message) *workerproto.Span {
	if m == nil {
		return nil
	}
	data, err := fieldtype.Marshal(m)
	if e.err == nil {
		e.err = err
	}
	return new(e.out.Add(data))
}

func (e *encoder) message(m proto.Message) *workerproto.Message {
	if m == nil {
		return nil
	}
	if !m.ProtoReflect().IsValid() {
		e.err = fmt.Errorf("it emitted a nil %s, or set a timer with one", proto.MessageName(m))
	}
	return &workerproto.Message{Type: string(proto.MessageName(m)), Data: *e.span(m)}
}

// stored adds the encoded value of a table entry or journal entry to the outgoing frame, and returns a
// reference to it. The name is that of the value's message type. If it is empty, the entry was removed, so
// the method adds nothing and returns nil.
func (e *encoder) stored(name string, data []byte) *workerproto.Message {
	if name == "" {
		return nil
	}
	return new(e.out.AddMessage(name, data))
}

// succeeded builds the result of a handler that returned no error. It also applies the handler's changes to
// the taskRun, so that the next handler in the same task sees them.
func (r *taskRun) succeeded(c *model.Run, role workerproto.Role, state, reply proto.Message) (workerproto.Result, error) {
	e := &encoder{out: r.out}
	result := workerproto.Result{Delete: c.Deleted(), Logs: logLines(c)}
	if role != workerproto.Query {
		result.State = e.span(state)
		r.state, _ = r.out.Bytes(*result.State) // the span was just added
		r.exists = true
	}
	for _, emitted := range c.Emitted() {
		if emitted.Event == nil {
			return result, errors.New("it emitted a nil message")
		}
		event := workerproto.Emission{To: workerproto.Address{Kind: emitted.To.Kind, ID: emitted.To.ID}, Message: *e.message(emitted.Event)}
		event.Deadline = instant(emitted.Deadline)
		event.NewChain = emitted.NewChain
		if event.Deadline != nil && !r.task.Deadlines {
			return result, errors.New("a deadline needs a request to a sink")
		}
		if emitted.Keyed {
			event.Key = &emitted.Key
		}
		result.Events = append(result.Events, event)
	}
	for _, change := range c.Timers() {
		result.Timers = append(result.Timers, workerproto.TimerChange{Name: change.Name, Set: e.timer(change.Set), MoveTo: instant(change.MoveTo)})
	}
	for _, entry := range c.Entries() {
		table, key, _ := strings.Cut(entry.Key, "\x00")
		result.Entries = append(result.Entries, workerproto.Entry{Table: table, Key: r.out.Add([]byte(key)), Value: e.stored(entry.Type, entry.Data)})
		r.tables.changes.set(entry)
	}
	for _, change := range c.Journaled() {
		if change.Kind != r.task.Kind {
			return result, fmt.Errorf("journal %s belongs to kind %q", change.Journal, change.Kind)
		}
		result.Journal = append(result.Journal, workerproto.JournalChange{Journal: change.Journal, Event: e.stored(change.Type, change.Data)})
	}
	for _, change := range c.Replies() {
		switch {
		case change.Name != "":
			result.Completions = append(result.Completions, workerproto.Completion{Name: change.Name, Reply: e.span(change.Reply), Reject: rejection(change.Rejection)})
		case result.ReplyLater != nil:
			return result, errors.New("it called ReplyLater twice")
		default:
			result.ReplyLater = new(change.Within.Microseconds())
		}
	}
	if reply != nil && reply.ProtoReflect().IsValid() {
		result.Reply = e.span(reply)
	}
	e.addSaga(&result, c.SagaIfAny())
	return result, e.err
}

func (e *encoder) timer(t *model.Timer) *workerproto.Timer {
	if t == nil {
		return nil
	}
	out := &workerproto.Timer{
		At: instant(t.At), After: t.After.Microseconds(), Command: e.message(t.Command), Event: e.message(t.Event),
		To: workerproto.Address{Kind: t.To.Kind, ID: t.To.ID}, Every: t.Every.Microseconds(), Cron: t.Cron, Months: t.Months,
		Anchor: instant(t.Anchor), Zone: t.Zone,
	}
	if names := workerproto.CatchUps(); t.CatchUp > 0 && int(t.CatchUp) < len(names) {
		out.CatchUp = names[t.CatchUp]
	}
	return out
}

func instant(t time.Time) *int64 {
	if t.IsZero() {
		return nil
	}
	return new(t.UnixMicro())
}

func rejection(r *model.Rejection) *workerproto.Rejection {
	if r == nil {
		return nil
	}
	return &workerproto.Rejection{Code: uint32(r.Code), Reason: r.Reason, Message: r.Message, Details: r.Details()}
}

func notYetOf(e *model.Error) *workerproto.NotYet {
	reason := e.Details[model.WaitsFor]
	return &workerproto.NotYet{Pause: e.RetryAfter.Microseconds(), Reason: reason, Message: strings.TrimPrefix(e.Message, reason+": ")}
}

func logLines(c *model.Run) (lines []workerproto.LogLine) {
	for _, record := range c.Logged() {
		line := workerproto.LogLine{Level: strings.ToLower(record.Level.String()), Message: record.Message, Attrs: map[string]string{}}
		record.Attrs(func(a slog.Attr) bool {
			line.Attrs[a.Key] = a.Value.String()
			return true
		})
		lines = append(lines, line)
	}
	return lines
}
