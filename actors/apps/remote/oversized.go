package remote

import (
	"writ/base/model"
	"writ/base/textutil"
	"writ/base/workerproto"
)

// Limits holds the runtime's limits on what a handler produces. The runtime checks each result that it gets. The
// pool needs them only to name the limit that a result exceeds if that does not even fit into a frame.
type Limits struct{ State, Reply, Event, Rows, Timers, Entries, Record int }

// exceededBy returns the error for a result that a worker could not send.
func (l Limits) exceededBy(r *workerproto.Result) error {
	for _, limit := range []struct {
		refuse     func(what, limit string, size, maximum int) *model.Error
		what, name string
		maximum    int
	}{
		{model.OverLimit, "state or entry of a table", workerproto.LimitState, l.State},
		{model.OverLimit, "reply", workerproto.LimitReply, l.Reply},
		{model.OverLimit, "event", workerproto.LimitEvent, l.Event},
		{model.TooMany, "events", workerproto.LimitRows, l.Rows},
		{model.TooMany, "changed timers", workerproto.LimitTimers, l.Timers},
		{model.TooMany, "changed entries of tables", workerproto.LimitEntries, l.Entries},
		{model.OverLimit, "sum of the changes", workerproto.LimitRecord, l.Record},
	} {
		if amount := r.TooLarge[limit.name]; limit.maximum > 0 && amount > limit.maximum {
			return limit.refuse(limit.what, limit.name, amount, limit.maximum)
		}
	}
	return model.Errorf(model.TooLarge, "%s%s", PanicPrefix, textutil.Truncate(*r.Error, 512)).With("limit", "of a worker's frame")
}
