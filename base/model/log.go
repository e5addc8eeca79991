package model

import (
	"context"
	"log/slog"
	"slices"
)

// Log returns a logger whose lines are kept in the run.
func (r *Run) Log() *slog.Logger { return slog.New(heldLog{run: r}) }

// Logged returns the lines that the handler has logged so far.
func (r *Run) Logged() []slog.Record { return r.readRare().logged }

// heldLog is a slog.Handler that buffers lines in a Run.
type heldLog struct {
	run *Run
	// with lists the attributes and groups that WithAttrs and WithGroup have added, in the order of the
	// calls.
	with []logScope
}

type logScope struct {
	attrs []slog.Attr
	group string
}

func (heldLog) Enabled(context.Context, slog.Level) bool { return true }

func (l heldLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return heldLog{l.run, append(slices.Clip(l.with), logScope{attrs: attrs})}
}

func (l heldLog) WithGroup(name string) slog.Handler {
	return heldLog{l.run, append(slices.Clip(l.with), logScope{group: name})}
}

func (l heldLog) Handle(_ context.Context, record slog.Record) error {
	attrs := slices.Collect(record.Attrs)
	for _, scope := range slices.Backward(l.with) {
		if scope.group != "" {
			attrs = []slog.Attr{slog.GroupAttrs(scope.group, attrs...)}
		}
		attrs = slices.Concat(scope.attrs, attrs)
	}
	line := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	line.AddAttrs(frozen(attrs)...)
	l.run.writeRare().logged = append(l.run.Logged(), line)
	return nil
}

// frozen returns a copy of attrs in which mutable values, such as the entity's state, are converted to text.
// The log line is written only after the commit, and those values may have changed by then.
func frozen(attrs []slog.Attr) []slog.Attr {
	attrs = slices.Clone(attrs)
	for i := range attrs {
		v := attrs[i].Value.Resolve()
		if v.Kind() == slog.KindGroup {
			v = slog.GroupValue(frozen(v.Group())...)
		} else if v.Kind() == slog.KindAny && v.Any() != nil {
			v = slog.StringValue(v.String())
		}
		attrs[i].Value = v
	}
	return attrs
}
