package worker

import (
	"log/slog"
	"time"

	"writ/base/workerproto"
)

// followToken handles what a ping says about renewals.
func (l *link) followToken(ping *workerproto.Frame, first bool) {
	if first && ping.Renewals && l.worker.tokens.Changes() {
		l.worker.loops.Go(l.renewTokens)
	}
	if ping.Reason != "" && ping.Reason != l.refusal {
		l.worker.cfg.Logger.Warn("a node does not accept the new token yet", slog.String("node", l.node), slog.String("reason", ping.Reason))
	}
	l.refusal = ping.Reason
}

// renewTokens sends each new token to the node, until the connection ends.
func (l *link) renewTokens() {
	tick := time.NewTicker(superviseInterval)
	defer tick.Stop()
	for sent := l.token; ; {
		if token := l.worker.tokens.Latest(); token != sent {
			sent = token
			l.post(&workerproto.Frame{Type: workerproto.Renew, Token: token})
		}
		select {
		case <-tick.C:
		case <-l.ended:
			return
		}
	}
}
