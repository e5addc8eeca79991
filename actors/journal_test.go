package actors_test

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"writ/actors"
	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/base/testutil"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/readmodel"
)

func TestStalledReadModelLeavesRoomForCommands(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: readmodel.Kinds(1), change: func(c *actors.Config) {
		c.Limits = actors.DefaultLimits()
		c.Limits.Outbox = 8
		c.Journals = journal.New(c.Registry)
		c.Journals.Learn("t", map[string]uint32{"digest": 1})
	}})
	w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
		return nil, model.Errorf(model.NotExecuted, "away")
	})
	diary := ref("diary", "j0")
	for i := range 20 {
		w.must(diary, fmt.Sprint(i), &num{Value: 1})
	}
	w.transport.set(nil)
	testutil.WaitFor(t, func(ctx context.Context) (bool, error) {
		if _, err := w.rt.Maintain(ctx, 0, diary, &journalv1.Maintenance{Kind: "digest", Revision: 1}); err != nil {
			return false, err
		}
		digest := &structpb.Struct{}
		res, err := w.readWith(ref("digest", "d0"), nil)
		if err != nil || res.GetState().UnmarshalTo(digest) != nil || digest.GetFields()["j0"].GetStringValue() != "1-20" {
			return false, fmt.Errorf("the digest is {%v}: %w", digest, err)
		}
		return true, nil
	})
}
