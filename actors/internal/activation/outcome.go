package activation

import (
	"cmp"
	"time"

	"writ/actors/internal/admission"
	"writ/base/metastate"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// outcome is a request for the outcome of a key. If cancel is set, the request also prevents the command from
// being executed later, unless it has been executed already.
type outcome struct {
	id       keyID
	issuedAt time.Time // zero if the client gave none
	cancel   bool
	// refusal is the answer for a key that was never seen, if the kind has removed the command.
	refusal error
}

// OpenOutcome validates a request for the outcome of a key, or for its cancellation, and stores it in c.
func (n *Node) OpenOutcome(c *admission.Call, tenant string, body *writv1.OutcomeRequest, cancel bool) error {
	ref, def, err := n.CheckRef(tenant, body.GetEntity())
	if err != nil {
		return err
	}
	o := &outcome{id: keyID{body.GetCommandType(), keyOf(body)}, cancel: cancel}
	h := def.Command(o.id.commandType)
	switch {
	case h == nil:
		o.refusal = n.unlessOutdated(def, errNoCommand(def, o.id.commandType))
		o.id.commandType = n.cfg.Registry.KeyName(ref.Kind, o.id.commandType)
		if o.id.commandType == "" || cancel {
			return o.refusal
		}
	case h.AtLeastOnce:
		return model.Errorf(model.Invalid, "command %q is declared AtLeastOnce, so its keys are not stored",
			o.id.commandType)
	default:
		o.id.commandType = h.KeyName
	}
	if o.id.key == "" || len(o.id.key) > n.cfg.Limits.Key {
		return n.badKey(o.id.key)
	}
	if o.issuedAt, err = parseIssuedAt(body.GetIssuedAt()); err != nil {
		return err
	}
	c.Ref, c.Work = ref, o
	return nil
}

// outcome answers a request for a key's outcome. A stored outcome never changes, so it is returned at once.
// If the key's commit is in flight, the answer is IN_FLIGHT, except that a cancellation waits for the
// commit's result.
func (cmds *commands) outcome(c *admission.Call, o *outcome) {
	if p := cmds.keys.Get(o.id); p != nil {
		if !o.cancel {
			c.Answer(outcomeState(writv1.OutcomeResponse_IN_FLIGHT), nil)
			return
		}
		p.then = append(p.then, func(err error) { answerOutcome(c, p.commit.GetKey(), p.commit.GetOutcome(), err) })
		return
	}
	if o.cancel && cmds.answerPending(c, o) || cmds.answerStored(c, o) {
		return
	}
	if o.cancel && metastate.RefusesClients(cmds.a.cfg.Restore()) { // the old cluster may still execute the key
		c.Refuse(errNotResumed())
		return
	}
	if o.cancel {
		if err := cmp.Or(cmds.memory().lostInRestore(o.issuedAt), cmds.checkIssued(o.issuedAt)); err != nil {
			cmds.a.refuseFinally(c, err)
			return
		}
		cmds.cancel(c, o)
		return
	}
	cmds.a.barrier(func(err error) { cmds.neverSeen(c, o, err) })
}

// answerPending handles a request for an idempotency key's outcome if the key's command has a pending reply.
// It reports whether it has handled the request. The answer is IN_FLIGHT, except that a cancellation waits
// for the pending reply, because the command has already taken effect and cannot be stopped.
func (cmds *commands) answerPending(c *admission.Call, o *outcome) bool {
	switch r, err := cmds.a.replies.find(o.id); {
	case err != nil:
		c.Refuse(cmds.a.timers.errUnread(err))
	case r.timer == nil:
		return false
	case o.cancel:
		cmds.a.replies.await(c, r, false)
	default:
		c.Answer(outcomeState(writv1.OutcomeResponse_IN_FLIGHT), nil)
	}
	return true
}

// answerStored looks the request's idempotency key up in the store, and answers the call with the stored
// outcome or with the store's error. It returns false, without answering, if the key is not stored.
func (cmds *commands) answerStored(c *admission.Call, o *outcome) bool {
	stored, err := cmds.a.shard.Store.Key(cmds.a.ref, o.id.commandType, []byte(o.id.key))
	switch {
	case err != nil:
		c.Refuse(cmds.a.errRead("idempotency key", err))
	case stored != nil:
		c.Answer(outcomeResponse(stored.GetKey(), stored.GetOutcome()), nil)
	default:
		return false
	}
	return true
}

// neverSeen answers a request for the outcome of an idempotency key that the first lookup did not find. It
// runs after a barrier and looks the key up again, because the key's absence is certain only once the
// leadership is confirmed.
func (cmds *commands) neverSeen(c *admission.Call, o *outcome, err error) {
	switch {
	case err != nil:
		c.Refuse(asNotExecuted(err))
	case cmds.answerStored(c, o), cmds.answerPending(c, o):
	case cmds.keys.Get(o.id) != nil:
		c.Answer(outcomeState(writv1.OutcomeResponse_IN_FLIGHT), nil)
	case cmds.memory().mayBeForgotten(o.issuedAt), cmds.memory().lostInRestore(o.issuedAt) != nil:
		c.Answer(outcomeState(writv1.OutcomeResponse_EXPIRED), nil)
	case o.refusal != nil:
		c.Refuse(o.refusal)
	default:
		c.Answer(outcomeState(writv1.OutcomeResponse_NEVER_SEEN), nil)
	}
}

// cancel stores the outcome "cancelled" for an idempotency key, so that its command can no longer be
// executed. The entity's state does not change.
func (cmds *commands) cancel(c *admission.Call, o *outcome) {
	a := cmds.a
	if err := a.checkCapacity(); err != nil {
		c.Refuse(err)
		return
	}
	d := a.newDecision()
	if d.guessed && o.issuedAt.IsZero() {
		c.Refuse(a.errGuessedTime("cancel a key without issued_at"))
		return
	}
	key := &recordv1.Key{AcceptedAt: d.now.UnixNano()}
	if !o.issuedAt.IsZero() {
		key.AcceptedAt = cmds.accepted(key.GetAcceptedAt(), model.Nanos(o.issuedAt))
	}
	result := &recordv1.Outcome{Decision: recordv1.Outcome_CANCELLED, Version: a.current.version + 1}
	d.outcome, d.bookkeeping = result, true
	a.setKey(&d, o.id, key, nil)
	if err := a.commit(&d, func(err error) { answerOutcome(c, key, result, err) }); err != nil {
		c.Refuse(err)
	}
}

// answerOutcome answers a call with a key's outcome, or with err if the key's commit has failed.
func answerOutcome(c *admission.Call, key *recordv1.Key, result *recordv1.Outcome, err error) {
	if err != nil {
		c.Refuse(err)
		return
	}
	c.Answer(outcomeResponse(key, result), nil)
}
