package source

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/model"
	accountv1 "writ/proto/writ/account/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

func TestRejectedCommandLeavesNothing(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*accountv1.Balance]("careless")
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, d *accountv1.Deposit) (*accountv1.Balance, error) {
		s.AmountMinor++
		c.Emit(entity.To("careless", "b"), d)
		c.CancelTimer("t")
		c.Delete()
		c.Log().Info("done")
		entity.Table[*accountv1.Deposit]("t").Put(c, "k", d)
		return nil, c.Reject(entity.OutOfRange, "NO", "source %q", c.Source().ID)
	})
	command, _ := anypb.New(&accountv1.Deposit{})
	intake := entity.Ref{Kind: intakeKind, ID: "in"}
	c, s := model.NewRun(entity.Ref{}, intake, time.Now()), &accountv1.Balance{AmountMinor: 7}
	err := execute(k.Definition(), c, s, &sourcev1.Command{Command: command})
	if err != nil || s.GetAmountMinor() != 7 || c.Deleted() || len(c.Timers())+len(c.Entries())+len(c.Logged()) > 0 || len(c.Emitted()) != 1 {
		t.Fatalf("%v: state %v, context %+v", err, s, c)
	}
	if e := c.Emitted()[0]; e.To != intake || !strings.HasSuffix(e.Event.(*sourcev1.Problem).GetReason(), `NO: source ""`) {
		t.Errorf("the intake is told %v", e)
	}
}

func TestInvalidCommandIsListedAndAnEarlyOneWaits(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*accountv1.Balance]("strict")
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, _ *accountv1.Deposit) (*accountv1.Balance, error) {
		if s.GetAmountMinor() == 0 {
			return nil, c.NotYet(time.Second, "SHUT", "not open")
		}
		return nil, c.Invalid("currency", "is empty")
	})
	command, _ := anypb.New(&accountv1.Deposit{})
	c, carried := model.NewRun(entity.Ref{}, entity.Ref{Kind: intakeKind, ID: "in"}, time.Now()), &sourcev1.Command{Command: command}
	if err := execute(k.Definition(), c, &accountv1.Balance{}, carried); entity.ReasonOf(err) != entity.NotYet {
		t.Error(err)
	}
	err := execute(k.Definition(), c, &accountv1.Balance{AmountMinor: 1}, carried)
	if e := c.Emitted(); err != nil || len(e) != 1 || !strings.HasSuffix(e[0].Event.(*sourcev1.Problem).GetReason(), "currency: is empty") {
		t.Error(e, err)
	}
}

func TestPrivateCommandIsForItsSource(t *testing.T) {
	t.Parallel()
	var caller entity.Caller
	k := entity.NewKind[*accountv1.Balance]("account")
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, _ *accountv1.Deposit) (*accountv1.Balance, error) {
		caller = c.Caller()
		return s, nil
	}, entity.Private("in"))
	registry, err := realReaders.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	command, _ := anypb.New(&accountv1.Deposit{})
	for name, allowed := range map[string]bool{"in": true, "other": false} {
		intake := entity.Ref{Kind: intakeKind, ID: name}
		d := &definition{intake: intake, routes: map[string][]*route{}}
		defined := d.addRoutes(anyType, []byte("{"+deposit+"}"), nil, registry)
		executed := execute(k.Definition(), model.NewRun(entity.Ref{}, intake, time.Now()), &accountv1.Balance{}, &sourcev1.Command{Command: command})
		if (defined == nil) != allowed || (executed == nil) != allowed {
			t.Errorf("source %s: defined with %v, executed with %v", name, defined, executed)
		}
	}
	if caller != (entity.Caller{Source: "in"}) {
		t.Errorf("the caller is %+v", caller)
	}
}
