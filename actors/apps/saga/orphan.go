package saga

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// An orphan is a child that no open parent knows, because a forced recovery has lost the parent's request, or its last
// message to the child. An operator decides in the parent's place.

// Parent is what the shard of a child's parent says about that child.
type Parent struct {
	// State is the parent's, as operators see it. It is empty if the shard has no record of the parent.
	State string
	// Knows is set if the parent is open, and will still undo or release the child.
	Knows bool
	// Outcome is Completed or Undone if the parent counts on that end of the child, and otherwise empty.
	Outcome string
}

// IsOpen reports whether the parent has not ended.
func (p *Parent) IsOpen() bool { return slices.Contains(OpenStates(), p.State) }

// String returns a clause that describes the parent.
func (p *Parent) String() string {
	switch {
	case p.State == "":
		return "its parent is lost, or ended too long ago"
	case p.Knows:
		return fmt.Sprintf("its parent is %s, and knows it", p.State)
	case p.Outcome != "":
		return fmt.Sprintf("its parent is %s, and counts it as %s", p.State, p.Outcome)
	}
	return fmt.Sprintf("its parent is %s, and has no outcome for it", p.State)
}

// FindParent looks up the parent of an open saga. It returns nil if the saga is not a child. The function "list" must
// return all sagas of one entity that a filter selects, from its shard's leader.
func FindParent(child *nodev1.SagaInfo, list func(*nodev1.ListSagasRequest) ([]*nodev1.SagaInfo, error)) (*Parent, error) {
	by := child.GetSaga().GetRequestedBy()
	if by.GetRequest().GetSaga() == "" {
		return nil, nil
	}
	of := by.GetSource()
	filter := &nodev1.ListSagasRequest{Tenant: of.GetTenant(), Kind: of.GetKind(), Id: of.GetId(), Saga: by.GetRequest().GetSaga(), Timeline: true}
	for _, filter.States = range [][]string{OpenStates(), States()} { // one listing could miss a parent that ends meanwhile
		found, err := list(proto.CloneOf(filter))
		if err != nil {
			return nil, err
		}
		if len(found) > 0 {
			return parentOf(child, found[0]), nil
		}
	}
	return &Parent{}, nil
}

func parentOf(child, parent *nodev1.SagaInfo) *Parent {
	p := &Parent{State: parent.GetState()}
	r, exact := requestFor(child, parent.GetSaga())
	request := child.GetSaga().GetRequestedBy().GetRequest()
	ownUndos := request.GetOwnUndos()
	switch state := r.GetCall().GetState(); {
	case IsHeldBack(r.GetCall()): // the verdict depends on how the child ends
		p.Knows = p.IsOpen() && child.GetSaga().GetAwaitsParent()
	case p.IsOpen() && controlsChild(r):
		p.Knows = exact
	case state == recordv1.SagaCall_WITHDRAWN, r == nil && p.State == Undone && !request.GetUndo():
		p.Outcome = Undone
	case state == recordv1.SagaCall_REFUSED, ownUndos && (p.State == Undone || r.GetUndo().GetState() == recordv1.SagaCall_DONE):
		p.Outcome = Undone
	case state == recordv1.SagaCall_DONE && (!ownUndos || p.State == Completed):
		p.Outcome = Completed
	}
	return p
}

// requestFor returns the parent's request that has begun a child, or nil. A request that was held back and then settled
// may have had another number in the old cluster. Its match is not exact, and the parent's controls miss the child.
func requestFor(child *nodev1.SagaInfo, parent *recordv1.Saga) (found *recordv1.SagaRequest, exact bool) {
	for _, stored := range requests(parent) {
		for _, r := range []*recordv1.SagaRequest{stored, {Call: stored.GetUndo()}} {
			switch call := r.GetCall(); {
			case call.GetKind() != child.GetEntity().GetKind() || call.GetId() != child.GetEntity().GetId():
			case call.GetNumber() == child.GetSaga().GetRequestedBy().GetRequest().GetCall():
				return r, true
			case call.GetDoubted() && call.GetSettled():
				found = r
			}
		}
	}
	return found, false
}

// releaseOrphan completes or undoes a child in place of its parent.
func (m *Machine) releaseOrphan(undo bool, epoch uint64, parent *Parent) error {
	canChoose := m.State == recordv1.Saga_RUNNING && !m.Irreversible
	switch {
	case !m.Held && !m.AwaitsParent:
		return errors.New("it is not held")
	case undo && m.Irreversible:
		return errIrreversible
	case undo && canChoose && parent.Outcome == Completed:
		return fmt.Errorf("%v, so it must not be undone: continue it", parent)
	case !undo && canChoose && parent.Outcome == Undone:
		return fmt.Errorf("%v, so its requests must not stay in effect: undo it", parent)
	}
	m.release(undo, epoch, "an operator")
	switch {
	case undo && m.AwaitsParent:
		m.undoFinished("an operator")
	case m.AwaitsParent || !parent.IsOpen():
		m.leaveParent()
	default: // it keeps its undos, because a verdict can still make it known to its parent
		m.Orphaned = true
	}
	return nil
}
