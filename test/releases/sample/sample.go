// Package sample defines the kinds whose data is in the releases' fixtures. It is compiled against each
// release. A file named formatN.go is left out for releases before format N, which lack the API that it uses.
package sample

import (
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/account"
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

// text is a message that every release has. Only its field Reference is used.
type text = accountv1.Deposit

// later holds the functions that define the kinds of the files formatN.go.
var later []func() entity.Definer //nolint:gochecknoglobals // those files may be missing

// Kinds returns all kinds that the release supports.
func Kinds() []entity.Definer {
	kinds := append(account.Kinds(), note())
	for _, define := range later {
		kinds = append(kinds, define())
	}
	return kinds
}

// note stores a text and has a timer. It can be deleted, and can send an event that parks its lane.
func note() entity.Definer {
	k := entity.NewKind[*text]("note")
	entity.Handle(k, func(c *entity.Context, s, cmd *text) (*emptypb.Empty, error) {
		s.Reference += cmd.GetReference()
		c.SetTimer("again", entity.Timer{At: farAhead(), Command: &text{Reference: "!"}})
		return &emptypb.Empty{}, nil
	})
	entity.Handle(k, func(c *entity.Context, _ *text, cmd *accountv1.CreditTaken) (*emptypb.Empty, error) {
		c.Emit(entity.To("account", "unaware"), cmd)
		return &emptypb.Empty{}, nil
	})
	entity.Handle(k, remove)
	return k
}

func remove(c *entity.Context, _ *text, _ *accountv1.Withdraw) (*emptypb.Empty, error) {
	c.Delete()
	return &emptypb.Empty{}, nil
}

// farAhead is when all timers are due, so that the test does not depend on the date.
func farAhead() time.Time { return time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC) }
