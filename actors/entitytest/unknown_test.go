package entitytest_test

import (
	"testing"
	"time"

	"writ/actors/entity"
	"writ/actors/entitytest"
)

func TestUnknownOutcomeIsNoAnswer(t *testing.T) {
	t.Parallel()
	const askers, banks entity.Name[*num] = "asker", "bank"
	ask, pay := entity.NewCommand[*text, *num](askers), entity.NewCommand[*text, *num](banks)
	for _, handled := range []bool{false, true} {
		var got []string
		entitytest.Run(t, func() []entity.Definer {
			asker, bank, payments := askers.Kind(), banks.Kind(), entity.NewRequester(askers, pay)
			pay.Handle(bank, func(c *entity.Context, _ *num, _ *text) (*num, error) { return nil, c.ReplyLater(time.Minute) })
			ask.Handle(asker, func(c *entity.Context, s *num, cmd *text) (*num, error) {
				payments.Emit(c, "b", cmd)
				return s, nil
			})
			payments.OnAnswer(asker, func(*entity.Context, *num, entity.Answer[*text, *num]) error {
				got = append(got, "an answer")
				return nil
			})
			if handled {
				payments.OnUnknown(asker, func(_ *entity.Context, _ *num, a entity.UnknownAnswer[*text]) error {
					got = append(got, a.Request.GetValue()+" "+a.Reason)
					return nil
				})
			}
			return []entity.Definer{asker, bank}
		}, func(t *testing.T, w *entitytest.World) {
			if !handled {
				w.ExpectFault("UNHANDLED_UNKNOWN")
			}
			entitytest.Call(t, w.Client(), ask, "a", &text{Value: "rent"})
			w.Advance(time.Hour)
		})
		if handled != (len(got) == 1) || handled && got[0] != "rent REPLY_TIMEOUT" {
			t.Errorf("with a handler: %v, the kind got %q", handled, got)
		}
	}
}
