package admission

import "writ/actors/entity"

// fairShare is how much a tenant may hold of a resource, as a multiple of what is still free.
// This is the dynamic threshold by which network switches share their buffers: a tenant alone
// gets three quarters, greedy tenants converge on equal parts, and some is always left for
// a newcomer. It needs no list of active tenants.
const fairShare = 3

func overShare[N int | int64](held, free N, factor float64) bool {
	return held > 0 && float64(held) >= factor*float64(free)
}

func errShare(limit string, maximum int64, tenant, what string) error {
	return entity.Overload(limit, maximum, "tenant %q has used up its fair share of the %s on this node", tenant, what).With("share", "tenant")
}
