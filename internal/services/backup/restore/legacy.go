package restore

import (
	"writ/base/format/former"
	"writ/internal/services/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// mayHavePurgedMark reports whether the purge of a deleted entity may have removed the applied mark of a lane in
// the store "source". The purges of formats 4 and 5 record no time, and leave only the destination's fence.
func (all stores) mayHavePurgedMark(source persistence.Orphan, end *nodev1.AuditLane, fence []byte) bool {
	return source.Format() <= former.IdleLanes && fence != nil && verify.Required(end, 0) > 0 && all.purged
}
