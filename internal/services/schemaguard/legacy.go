package schemaguard

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/base/format"
	"writ/internal/kinds/schema"
	nodev1 "writ/proto/writ/node/v1"
)

// Format 5 has one record for each kind, in place of the history of schemas.

// maxRecordBytes limits all records of format 5 together.
const maxRecordBytes = 512 << 10

// lacksHistory reports whether the active format is too old for the history of schemas.
func lacksHistory(state *nodev1.MetaState) bool {
	return state.GetActiveFormat() < format.SchemaHistory
}

// fitsFormat reports whether a request has the form that the active format needs. Only a request for the history
// names its node, and formats before 5 accept no request.
func fitsFormat(state *nodev1.MetaState, req *nodev1.RecordKindsRequest) bool {
	if lacksHistory(state) {
		return state.GetActiveFormat() >= format.KindRecords && req.GetNode() == ""
	}
	return req.GetNode() != ""
}

// leavesRecords reports whether the cluster has records of format 5 that this node must not update. A node writes
// them only once, and not at all if it already serves and would misread what they describe. recordedIn is the
// format in which the node last recorded its kinds.
func (g *Guard) leavesRecords(state *nodev1.MetaState, recordedIn uint32, misreads []string) bool {
	return lacksHistory(state) && (recordedIn == state.GetActiveFormat() || g.Admitted() && len(misreads) > 0)
}

// recordsOf returns the request that updates the records of format 5, or nil if they are up to date.
func recordsOf(state *nodev1.MetaState, kinds map[string]*entity.Definition, misreads map[string][]string) (*nodev1.RecordKindsRequest, error) {
	req := &nodev1.RecordKindsRequest{ClusterId: state.GetClusterId(), Records: map[string]*nodev1.KindRecord{}, Replaces: map[string]uint64{}}
	size := 0
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		old := state.GetKindRecords()[kind]
		r, err := schema.Record(old, kinds[kind], len(misreads[kind]) == 0)
		if err != nil {
			return nil, err
		}
		if r.GetFingerprint() == old.GetFingerprint() {
			continue
		}
		if size+proto.Size(r) > maxRecordBytes {
			r.Descriptors = nil
		}
		size += proto.Size(r)
		req.Records[kind], req.Replaces[kind] = r, old.GetFingerprint()
	}
	if size == 0 {
		return nil, nil
	}
	return req, nil
}

// applyRecords stores a request's records of format 5, one per kind, in the meta state. If a new record takes the total
// size of the stored records above maxRecordBytes, it drops data until they fit. It first drops the
// records of kinds that are neither in the registry nor in the request, then the new record's protobuf
// descriptors, and finally the new record itself. It returns the kinds whose new record has no descriptors or
// was dropped.
func applyRecords(state *nodev1.MetaState, req *nodev1.RecordKindsRequest, registry *entity.Registry) (incomplete []string, err error) {
	if state.KindRecords == nil {
		state.KindRecords = map[string]*nodev1.KindRecord{}
	}
	records := state.GetKindRecords()
	full := func() bool { return proto.Size(&nodev1.MetaState{KindRecords: records}) > maxRecordBytes }
	for _, kind := range slices.Sorted(maps.Keys(req.GetRecords())) {
		next := proto.CloneOf(req.GetRecords()[kind])
		switch records[kind].GetFingerprint() {
		case next.GetFingerprint():
			continue
		case req.GetReplaces()[kind]:
		default:
			return nil, entity.Errorf(entity.NotExecuted, "another node has just recorded a different schema of kind %s: retry", kind)
		}
		records[kind] = next
		if full() {
			maps.DeleteFunc(records, func(name string, _ *nodev1.KindRecord) bool {
				return registry.Kind(name) == nil && req.GetRecords()[name] == nil
			})
		}
		if full() {
			next.Descriptors, next.Removed = nil, nil
		}
		if full() {
			delete(records, kind)
		}
		if len(next.GetDescriptors()) == 0 {
			incomplete = append(incomplete, kind)
		}
	}
	return incomplete, nil
}
