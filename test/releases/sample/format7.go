package sample

import (
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
)

func init() { later = append(later, errand) } //nolint:gochecknoinits // see later

// errand is a saga that writes a note, and then waits for ever with its undo.
func errand() entity.Definer {
	const errands, notes entity.Name[*text] = "errand", "note"
	k, write := errands.Kind(), entity.NewCommand[*text, *emptypb.Empty](notes)
	saga := entity.NewCommand[*text, *text](errands).Saga(k, 0)
	written := entity.NewStep[*emptypb.Empty](saga, "written")
	saga.Start(func(c *entity.Context, _, cmd *text) (*entity.Next, error) {
		return write.Request(c.ID(), cmd).Undo(write.Request(c.ID(), &text{Reference: "undone"})).Then(written), nil
	})
	written.Handle(func(_ *entity.Context, s *text, _ *emptypb.Empty) (*entity.Next, error) {
		return saga.Reply(s, entity.Wait(0, written)), nil
	})
	return k
}
