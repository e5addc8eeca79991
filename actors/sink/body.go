package sink

import (
	"google.golang.org/protobuf/proto"

	"writ/actors/sink/callstate"
	"writ/connectors"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// maxBodies limits the total size, in bytes, of the event bodies that a sink's ledger keeps for retries. It
// is small because every commit contains the whole ledger.
const maxBodies = 64 << 10

// eventOf returns the event to send in the next attempt of a sink's call. It reuses the body of the first
// attempt, because a deploy may have renamed or removed fields since then. However, if the call was refused
// and certainly had no effect, the body is encoded again, because a deploy may have fixed the cause of the
// refusal.
func (k *sink) eventOf(call *callstate.Call, row *recordv1.Row) (connectors.Event, error) {
	if call.Stage() == callstate.Refused {
		call.Body = nil
	}
	if len(call.Body) == 0 {
		return k.event(row, new(bool))
	}
	e := k.envelope(row)
	e.Body = call.Body
	return e, nil
}

// keepBody stores the body of a call's first attempt, if the ledger has space for it. It does not store the
// body of a sinkv1.Request event, because the outbox already holds those exact bytes.
func (d draft) keepBody(call *callstate.Call, e *connectors.Event) {
	if len(call.Body) > 0 || e.Type == string(proto.MessageName((*sinkv1.Request)(nil))) {
		return
	}
	size := len(e.Body)
	for _, other := range d.Pending {
		size += len(other.GetBody())
	}
	if size <= maxBodies {
		call.Body = e.Body
	}
}
