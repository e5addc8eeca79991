package auditlog

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// These limits keep the audit log small, because it is part of the meta state that every node holds.
const (
	logBytes     = 96 << 10
	refusedBytes = 8 << 10
)

// Add inserts entries into a log, and drops old ones if the log exceeds its limits. Adding the same entries
// again has no effect.
func Add(log *nodev1.AuditLog, entries ...*nodev1.Order) {
	for _, o := range entries {
		at, found := slices.BinarySearchFunc(log.GetOrders(), o, func(a, b *nodev1.Order) int {
			return cmp.Or(cmp.Compare(a.GetFirst(), b.GetFirst()), cmp.Compare(a.GetNode(), b.GetNode()))
		})
		if !found {
			log.Orders = slices.Insert(log.GetOrders(), at, o)
		} else if o.GetCount() > log.GetOrders()[at].GetCount() {
			log.Orders[at] = o
		}
	}
	for dropOne(log, true, refusedBytes) || dropOne(log, false, logBytes) {
		log.Dropped++
	}
}

// dropOne drops one entry if the log exceeds the given budget in bytes, and reports whether it did.
// Operations that were refused as DENIED or UNAUTHENTICATED have a budget of their own. If the parameter
// "refused" is true, dropOne considers only their entries; otherwise it considers only the other entries.
//
// It groups the entries by caller, outcome and method, and drops the oldest entry of the largest group.
// Refused operations are grouped by caller and outcome only.
func dropOne(log *nodev1.AuditLog, refused bool, budget int) bool {
	counts, oldest := map[call]int{}, map[call]int{}
	var busiest call
	for i, o := range log.GetOrders() {
		if reason := model.Reason(o.GetOutcome()); refused != (reason == model.Denied || reason == model.Unauthenticated) {
			continue
		}
		budget -= proto.Size(o)
		like := call{who: o.GetWho(), outcome: o.GetOutcome()}
		if !refused {
			like.method = o.GetMethod()
		}
		counts[like]++
		if counts[like] == 1 {
			oldest[like] = i
		}
		if counts[like] > counts[busiest] {
			busiest = like
		}
	}
	if budget < 0 {
		log.Orders = slices.Delete(log.GetOrders(), oldest[busiest], oldest[busiest]+1)
	}
	return budget < 0
}

// List returns the entries that match req, newest first. It combines the stored log with the entries in
// unwritten, which have not been stored yet.
func List(log *nodev1.AuditLog, unwritten []*nodev1.Order, req *nodev1.ListOrdersRequest) *nodev1.ListOrdersResponse {
	log = &nodev1.AuditLog{Orders: slices.Clone(log.GetOrders()), Dropped: log.GetDropped()}
	Add(log, unwritten...)
	res := &nodev1.ListOrdersResponse{Dropped: log.GetDropped()}
	for _, o := range slices.Backward(log.GetOrders()) {
		switch {
		case req.GetWho() != "" && o.GetWho() != req.GetWho():
		case req.GetLimit() > 0 && len(res.GetOrders()) == int(req.GetLimit()):
			res.More++
		default:
			res.Orders = append(res.Orders, o)
		}
	}
	return res
}
