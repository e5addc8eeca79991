package admission

import "writ/actors/entity"

// fairShare limits how much of a resource one tenant may hold: at most fairShare times the amount that is
// still free. A single tenant can thus get three quarters, several busy tenants converge on equal parts, and
// some is always left for a newcomer. The rule needs no list of active tenants. Network switches share their
// buffers in the same way, which is known as a dynamic threshold.
const fairShare = 3

func overShare[N int | int64](held, free N, factor float64) bool {
	return held > 0 && float64(held) >= factor*float64(free)
}

func errShare(limit string, maximum int64, tenant, what string) error {
	return entity.Overload(limit, maximum, "tenant %q has used up its fair share of the %s on this node", tenant, what).With("share", "tenant")
}
