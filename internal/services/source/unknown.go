package source

import (
	"strings"

	"writ/base/model"
	"writ/base/record"
	sourcev1 "writ/proto/writ/source/v1"
)

// OutcomeUnknown reports whether a problem's command may have taken effect, because its deferred
// reply or its webhook's last attempt ended without a result. Retrying such a problem can execute the command twice.
func OutcomeUnknown(p *sourcev1.Problem) bool {
	if p != nil && p.OutcomeUnknown != nil {
		return p.GetOutcomeUnknown()
	}
	return p.GetRejected() && record.ReplyUnfinished(p.GetReason())
}

// markRejected marks the problem p as rejected. Its outcome is unknown if the rejection says that a deferred reply
// ended without a result.
func markRejected(p *sourcev1.Problem, rejection *model.Rejection) *sourcev1.Problem {
	p.Rejected = true
	p.OutcomeUnknown = new(model.Unfinished(rejection.Reason))
	return p
}

// mergeReason updates the reason of a stored problem with that of the latest attempt. If the stored problem's
// outcome is unknown, it stays unknown, because a later failure says nothing about the earlier attempt that
// may have taken effect. The exception is an unfinished webhook, whose attempts all have one idempotency key.
func mergeReason(listed, latest *sourcev1.Problem) {
	finished := !listed.GetRejected() && latest.GetRejected()
	if !OutcomeUnknown(listed) || OutcomeUnknown(latest) || finished {
		listed.Reason, listed.OutcomeUnknown = latest.GetReason(), latest.OutcomeUnknown
		return
	}
	const separator = "; a later attempt: "
	first, _, _ := strings.Cut(listed.GetReason(), separator)
	listed.Reason = short(first + separator + latest.GetReason())
}

// flagUnknown fills in the field outcome_unknown of each problem in a response, including problems that were
// stored without that field.
func flagUnknown(problems []*sourcev1.Problem) []*sourcev1.Problem {
	for _, p := range problems {
		p.OutcomeUnknown = new(OutcomeUnknown(p))
	}
	return problems
}
