package persistence

import (
	"context"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/persistence/internal/codec"
	recordv1 "writ/proto/writ/record/v1"
)

// ScanLanes is like [Store.LanesOf] with [EveryLane], for large pages. It reads sequentially, and fills no cache.
func (s *Store) ScanLanes(ctx context.Context, at LaneName, limit int) ([]LaneState, error) {
	return scanEnds(ctx, s, codec.LanesBucket, at.Source, at.Destination, limit, func(source, destination model.Ref, value []byte) (LaneState, error) {
		lane := &recordv1.Lane{}
		return LaneState{LaneName{source, destination}, lane}, proto.Unmarshal(value, lane)
	})
}

// ScanMarks is to [Store.MarksAfter] what ScanLanes is to LanesOf.
func (s *Store) ScanMarks(ctx context.Context, at LaneName, limit int) ([]MarkState, error) {
	return scanEnds(ctx, s, codec.AppliedBucket, at.Destination, at.Source, limit, func(destination, source model.Ref, value []byte) (MarkState, error) {
		mark := &recordv1.Applied{}
		return MarkState{LaneName{source, destination}, mark}, proto.Unmarshal(value, mark)
	})
}

// scanEnds decodes up to limit values of a bucket whose keys are two entities, after the key of the given two.
func scanEnds[E any](
	ctx context.Context, store *Store, b codec.Bucket, first, second model.Ref, limit int, decode func(first, second model.Ref, value []byte) (E, error),
) (page []E, err error) {
	from := ""
	if second != (model.Ref{}) {
		from = codec.LaneKey(first, second) + "\x00"
	}
	err = store.scanned(ctx, func(s *scan) error {
		page = nil
		c := s.Cursor(b, "")
		for ok := c.Seek(from); ok && len(page) < limit; ok = c.Next() {
			first, second, _, err := codec.CutLane(c.Key())
			if err != nil {
				return err
			}
			end, err := decode(first, second, c.Value())
			if err != nil {
				return err
			}
			page = append(page, end)
		}
		return nil
	})
	return page, err
}
