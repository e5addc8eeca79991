package entity

import (
	"context"
	"log/slog"
	"slices"
)

// Log returns a logger whose lines reach the node's log when what the handler did is
// committed, with entity, version, key or source, and trace. Nothing is written for a
// handler that refuses or fails, for a replay or for a query. A leader that is lost just
// after the commit loses its lines: what must not be lost is an event.
func (c *Context) Log() *slog.Logger { return slog.New(heldLog{c: c}) }

// Logged is for the runtime: the lines so far.
func (c *Context) Logged() []slog.Record { return c.readRare().logged }

// heldLog keeps lines in a context.
type heldLog struct {
	c *Context
	// with are the calls of WithAttrs and WithGroup, in order.
	with []logScope
}

type logScope struct {
	attrs []slog.Attr
	group string
}

func (heldLog) Enabled(context.Context, slog.Level) bool { return true }

func (l heldLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return heldLog{l.c, append(slices.Clip(l.with), logScope{attrs: attrs})}
}

func (l heldLog) WithGroup(name string) slog.Handler {
	return heldLog{l.c, append(slices.Clip(l.with), logScope{group: name})}
}

func (l heldLog) Handle(_ context.Context, r slog.Record) error {
	attrs := slices.Collect(r.Attrs)
	for _, scope := range slices.Backward(l.with) {
		if scope.group != "" {
			attrs = []slog.Attr{slog.GroupAttrs(scope.group, attrs...)}
		}
		attrs = slices.Concat(scope.attrs, attrs)
	}
	line := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	line.AddAttrs(frozen(attrs)...)
	l.c.writeRare().logged = append(l.c.Logged(), line)
	return nil
}

// frozen turns values that may still change, such as the state, into text.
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
