package activation

import (
	"context"
	"log/slog"
	"strings"

	"writ/base/model"
)

// logOnCommit arranges for a handler's log lines to be written if p, the proposal that holds the handler's
// changes, is committed.
func (a *activation) logOnCommit(p *proposal, d *decision) {
	if len(d.logged) == 0 {
		return
	}
	attrs := []slog.Attr{a.attr(), slog.String("handler", a.handlerName), slog.Uint64("version", p.after.version)}
	switch marks := p.commit.GetApplied(); {
	case d.fired != nil:
		attrs = append(attrs, slog.String("timer", d.fired.name))
	case len(marks) > 0:
		attrs = append(attrs, slog.String("from", model.RefOf(marks[0].GetSource()).String()))
	case p.commit.GetKey() != nil:
		attrs = append(attrs, slog.String("key", string(p.commit.GetKey().GetKey())))
	}
	if parts := strings.Split(d.from.trace, "-"); len(parts) >= 4 { // version, trace, span, flags
		attrs = append(attrs, slog.String("trace", parts[1]))
	}
	lines, to := d.logged, a.cfg.Logger.Handler().WithAttrs(attrs)
	p.then = append(p.then, func(err error) {
		for _, line := range lines {
			if err == nil && to.Enabled(context.Background(), line.Level) {
				_ = to.Handle(context.Background(), line) // slog.Logger ignores this error too
			}
		}
	})
}
