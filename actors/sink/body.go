package sink

import (
	"google.golang.org/protobuf/proto"

	"writ/connectors"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// maxBodies bounds the bytes of all bodies in a ledger, which is part of every commit.
const maxBodies = 64 << 10

// eventOf is the event of a call's next attempt. It has the body of the first attempt, because a
// deploy may have renamed or removed fields since. Only a call that surely had no effect and was
// refused gets a new body: the deploy may be what fixes it.
func (k *sink) eventOf(call *sinkv1.Call, row *recordv1.Row) (connectors.Event, error) {
	if call.GetState() == sinkv1.Call_REFUSED && !call.GetInDoubt() {
		call.Body = nil
	}
	if len(call.GetBody()) == 0 {
		return k.event(row)
	}
	e := k.envelope(row)
	e.Body = call.GetBody()
	return e, nil
}

// keepBody stores the body of a call's first attempt, if the ledger has room. A Request needs
// none: its row holds the body as bytes.
func (d draft) keepBody(call *sinkv1.Call, e *connectors.Event) {
	if len(call.GetBody()) > 0 || e.Type == string(proto.MessageName((*sinkv1.Request)(nil))) {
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
