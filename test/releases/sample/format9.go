package sample

import (
	"writ/actors/entity"
)

func init() { later = append(later, outing) } //nolint:gochecknoinits // see later

// outing is a saga that waits for ever for the report of its child, which is an errand.
func outing() entity.Definer {
	const outings, errands entity.Name[*text] = "outing", "errand"
	k, run := outings.Kind(), entity.NewCommand[*text, *text](errands)
	saga := entity.NewCommand[*text, *text](outings).Saga(k, 0)
	done := entity.NewStep[*text](saga, "done")
	saga.Start(func(c *entity.Context, s, cmd *text) (*entity.Next, error) {
		return saga.Reply(s, run.Request(c.ID(), cmd).OwnUndos().Then(done)), nil
	})
	done.Handle(func(_ *entity.Context, s, _ *text) (*entity.Next, error) { return saga.Finish(s), nil })
	return k
}
