package relay

import "fmt"

// These methods return the invariant of a [Lane] that is violated, or nil.

// checkOrder applies after every change.
func (l *Lane) checkOrder() error {
	if l.state.acked > l.applied || l.applied > l.state.numbered {
		return fmt.Errorf("the lane to %v is out of order: acknowledged %d, applied %d, numbered %d", l.to, l.state.acked, l.applied, l.state.numbered)
	}
	return nil
}

// checkSent applies when a delivery has been queued.
func (l *Lane) checkSent(j *job) error {
	switch {
	case j.from != l.applied+1:
		return fmt.Errorf("the lane to %v sends from %d, but has applied %d", l.to, j.from, l.applied)
	case l.awaited() || !l.state.open():
		return fmt.Errorf("the lane to %v sends although it is not open, or a change is uncommitted", l.to)
	}
	return nil
}

// checkAnswered applies when the result of a delivery arrives.
func (l *Lane) checkAnswered(j *job) error {
	if l.sending != j {
		return fmt.Errorf("the lane to %v has had a second delivery in flight, from %d", l.to, j.from)
	}
	return nil
}

// checkProposal applies before a record is proposed, which acknowledges the events up to ack.
func (l *Lane) checkProposal(ack uint64) error {
	switch {
	case l.writing:
		return fmt.Errorf("the lane to %v proposes a second record", l.to)
	case ack > l.applied:
		return fmt.Errorf("the lane to %v acknowledges %d, but has applied %d", l.to, ack, l.applied)
	}
	return nil
}
