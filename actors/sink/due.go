package sink

import (
	"errors"
	"time"

	"writ/base/model"
)

// These details of a transient error tell the emitter's relay when to deliver the lane again.
const (
	dueDetail       = "due_in"
	postponedDetail = "postponed"
)

// Due is a sink's request to get a lane's event again at a certain time, however many other lanes wait.
type Due struct {
	In time.Duration
	// Postponed is set if the receiver has asked for that time, so that an earlier delivery is useless.
	Postponed bool
}

// DueOf returns the request in the transient error of a delivery. In is 0 if there is none.
func DueOf(err error) (due Due) {
	if e, ok := errors.AsType[*model.Error](err); ok && e.Details[dueDetail] != "" {
		due.In, _ = time.ParseDuration(e.Details[dueDetail]) // 0 if it is malformed
		due.Postponed = e.Details[postponedDetail] != ""
	}
	return due
}

// dueIn adds such a request to err, unless it has an earlier one.
func dueIn(err *model.Error, wait time.Duration) *model.Error {
	if earlier := DueOf(err).In; earlier > 0 && earlier < wait {
		return err
	}
	return err.With(dueDetail, max(wait, time.Millisecond).String())
}

// postponedBy is like dueIn, for a wait that the receiver has asked for or has caused by itself. That is no fault of the sink.
func postponedBy(err *model.Error, wait time.Duration) *model.Error {
	return dueIn(err, wait).With(postponedDetail, "true")
}
