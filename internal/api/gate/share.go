package gate

import (
	"time"

	"writ/base/fair"
	"writ/base/model"
)

func errShare(limit string, maximum int64, tenant, what string) error {
	return model.Overload(limit, maximum, "tenant %q has used up its fair share of the %s on this node", tenant, what).With("share", "tenant")
}

// contendedFor is how long the kinds are held to their fair shares after one was crowded out. At other times,
// a burst of one kind may use the whole gate.
const contendedFor = 30 * time.Second

// kind returns the calls in progress for one of the tenant's kinds.
func (t *tenantLoad) kind(name string) *inProgress {
	if t.kinds[name] == nil {
		t.kinds[name] = new(inProgress)
	}
	return t.kinds[name]
}

// noteFull records that a call for a kind has found the gate full. The caller holds a.mu.
func (a *Gate) noteFull(kind *inProgress) {
	if 2*kind.calls < a.total.calls || 2*kind.bytes < a.total.bytes {
		a.contended = time.Now()
	}
}

// checkKind returns an error if a kind has used up its fair share of a contended gate. The caller holds a.mu.
func (a *Gate) checkKind(name string, kind *inProgress) error {
	limit, maximum := a.limit, int64(a.limitValue)
	if fair.Exceeds(kind.bytes, a.maxBytes-a.total.bytes, fair.TenantFactor) {
		limit, maximum = "gateway.InFlightBytes", a.maxBytes
	} else if !fair.Exceeds(kind.calls, a.maxCalls-a.total.calls, fair.TenantFactor) {
		return nil
	}
	if time.Since(a.contended) >= contendedFor {
		return nil
	}
	return model.Overload(limit, maximum, "kind %q has used up its fair share of the %s on this node", name, a.what).
		With("share", "kind").Retry(time.Second)
}
