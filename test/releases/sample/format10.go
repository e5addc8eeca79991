package sample

import (
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
)

func init() { later = append(later, chore) } //nolint:gochecknoinits // see later

// chore is a saga that writes a note and ends, which leaves its timeline.
func chore() entity.Definer {
	const chores, notes entity.Name[*text] = "chore", "note"
	k, write := chores.Kind(), entity.NewCommand[*text, *emptypb.Empty](notes)
	saga := entity.NewCommand[*text, *text](chores).Saga(k, 0)
	written := entity.NewStep[*emptypb.Empty](saga, "written")
	saga.Start(func(c *entity.Context, _, cmd *text) (*entity.Next, error) {
		return write.Request(c.ID(), cmd).Harmless().Then(written), nil
	})
	written.Handle(func(_ *entity.Context, s *text, _ *emptypb.Empty) (*entity.Next, error) { return saga.Finish(s), nil })
	return k
}
