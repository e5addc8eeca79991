package activation

import (
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/wire"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// lookahead lets the activation list the messages that are waiting for the entity, so that they can be sent
// to a worker together with the current one. See model.Lookahead.
type lookahead struct {
	events   []*recordv1.Row // the remaining events of the delivery that is being handled
	prepared any
}

// hasResults reports whether results are left that a worker has computed in advance.
func (l *lookahead) hasResults() bool {
	results, ok := l.prepared.(model.Results)
	return ok && results.Left() > 0
}

// Prepared implements model.Lookahead.
func (t currentTables) Prepared() *any { return &t.a.ahead.prepared }

// Upcoming implements model.Lookahead: it lists the waiting commands and events of the current class.
// It leaves out retried commands, because their handlers will not run.
func (t currentTables) Upcoming(limit int) (list []model.Upcoming) {
	a := t.a
	addEvents := func(events []*recordv1.Row) {
		for _, event := range events[:min(len(events), limit-len(list))] {
			if h := a.handlerOf(event); h != nil && !isAnswer(event) && !isWithdrawn(event) {
				if m, err := wire.Decode(h.Type, event.GetEvent().GetData()); err == nil {
					list = append(list, model.Upcoming{
						Message: m, EmitterKind: event.GetSource().GetKind(), EmitterID: event.GetSource().GetId(), Traceparent: event.GetTrace(),
						Requested: event.GetRequest().GetCommand(), Undo: event.GetRequest().GetUndo(),
					})
				}
			}
		}
	}
	addEvents(a.ahead.events)
	for _, c := range a.usage.Queue.Peek(a.scheduler.class, 2*limit) { // reads and retries may lie between them
		switch work := c.Work.(type) {
		case *Delivery:
			addEvents(work.events[work.handled:])
		case *submit:
			if len(list) < limit && work.refusal == nil && !a.commands.isRetry(work) {
				list = append(list, model.Upcoming{Message: work.command, Client: work.caller.Client, Source: work.caller.Source, Traceparent: work.trace})
			}
		}
	}
	return list
}

// isAnswer reports whether an event answers a request. A worker gets it in another form than an event.
func isAnswer(event *recordv1.Row) bool {
	return event.GetEvent().GetType() == string(proto.MessageName((*sinkv1.Answer)(nil)))
}

// isRetry reports whether a command's idempotency key is already stored or is being committed.
func (cmds *commands) isRetry(s *submit) bool {
	if s.handler.AtLeastOnce {
		return false
	}
	stored, _ := cmds.a.shard.Store.Key(cmds.a.ref, s.id.commandType, []byte(s.id.key)) // an error comes up again in submit
	return stored != nil || cmds.keys.Get(s.id) != nil
}

// listInFlight adds a message to the node's list of running handlers, by which a crash can be traced to a
// message. Calling the returned function removes the message again. A message whose handler runs in a worker
// is not added: it cannot crash this process, and would occupy a slot of the list while the node waits for
// the worker.
func (n *Node) listInFlight(id string, state proto.Message) (leave func()) {
	if _, remote := state.(model.RemoteState); remote {
		return func() {}
	}
	return n.cfg.InFlight.Take(id)
}
